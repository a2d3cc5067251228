"""The requests with which tools ask about all topics."""

from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.codes import ErrorCode
from large.cases import covers
from large.large_broker import GROUPS, TOPICS, errors


@covers("Metadata")
def metadata_of_all_topics_is_cheaper_the_second_time(large):
    with large.measuring() as meter:
        first = large.tool.ok("Metadata", 11, topics=None)
    first_lines = meter.total_lines
    with large.measuring() as meter:
        assert large.tool.ok("Metadata", 11, topics=None) == first
    assert {each.name for each in first.topics} >= set(TOPICS)
    assert meter.total_lines < first_lines / 2


@covers("Metadata")
def metadata_of_named_topics(large):
    known, unknown = [{"name": name} for name in TOPICS], [{"name": f"no-{name}"} for name in TOPICS]
    with large.measuring():
        found = large.tool.ok("Metadata", topics=known, include_topic_authorized_operations=True)
        missing = large.tool.ask("Metadata", topics=unknown, allow_auto_topic_creation=False)
    assert [each.name for each in found.topics] == TOPICS
    assert errors(missing) == {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}


@covers("DescribeConfigs")
def configs_of_all_topics_and_many_groups(large):
    topics = [{"resource_type": ResourceType.TOPIC, "resource_name": name} for name in TOPICS]
    groups = [{"resource_type": ResourceType.GROUP, "resource_name": name} for name in GROUPS[:100]]
    one_key = [each | {"configuration_keys": ["cleanup.policy"]} for each in topics]
    with large.measuring():
        everything = large.tool.ask("DescribeConfigs", resources=topics + groups, include_synonyms=True)
        policies = large.tool.ok("DescribeConfigs", resources=one_key)
    assert [each.resource_name for each in everything.results if each.configs] == TOPICS + GROUPS[:100]
    assert [row.name for each in policies.results for row in each.configs] == ["cleanup.policy"] * len(TOPICS)
