"""The undo of the deletion of a group with offsets in all partitions, and the search for missed records."""

from large.admin_console_cases import Visitor
from large.cases import covers
from large.group_cases import ALL_PARTITIONS, commit, with_offsets
from large.large_broker import GROUPS, PARTITIONS, TOPICS
from large.routes import console_calls


@covers(*console_calls("undo-plan", "undo-reset", "deleted-groups", "missed-records"))
def a_group_with_offsets_in_all_partitions_is_brought_back(large):
    for first in range(0, len(TOPICS), 100):
        large.tool.ok("OffsetCommit", 9, **commit("undone", TOPICS[first : first + 100]))
    large.tool.ok("DeleteGroups", groups_names=["undone"])
    visitor = Visitor(large)
    removed = [{"partition": each, "start_offset": 0, "end_offset": 1 << 40} for each in PARTITIONS]
    with large.measuring():
        assert "undone" in {each["name"] for each in visitor.ask("deleted-groups")["groups"]}
        assert len(visitor.ask("undo-plan", group="undone")["partitions"]) == ALL_PARTITIONS
        visitor.ask("undo-reset", group="undone")
        missed = visitor.ask("missed-records", topic=TOPICS[0], partitions=removed)
    assert {each["group"] for each in missed["groups"]} >= {"undone", GROUPS[0]}
    assert with_offsets(large.tool.ok("OffsetFetch", 7, group_id="undone", topics=None).topics) == set(TOPICS)
    large.tool.ok("DeleteGroups", groups_names=["undone"])
