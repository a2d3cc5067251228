"""The spec of the AutoMQLink resource: a link into the cluster that the label automq.io/cluster names."""

from typing import Annotated, Final

from automq_broker.contract.admin import TOPICS_MAX
from automq_broker.contract.admin.links import PATTERNS_MAX
from pydantic import AwareDatetime, Field

from automq_operator.spec.base import ObjectName, Part, with_rules
from automq_operator.spec.user import Rate

_ADDRESS: Final = r"[^\s,/]+:[0-9]{1,5}"
_Pattern = Annotated[str, Field(min_length=1, max_length=1024)]
_TopicName = Annotated[str, Field(pattern=r"^[a-zA-Z0-9._-]+$", max_length=249)]


class LinkSource(Part):
    """The cluster from which the link copies: Apache Kafka, or another AutoMQCluster."""

    bootstrap: Annotated[str, Field(pattern=f"^{_ADDRESS}(, ?{_ADDRESS})*$", max_length=4096)]
    """Addresses of the source's brokers, as host:port separated by commas.

    A new address must lead to the same cluster.
    """
    secret_name: ObjectName | None = None
    """Name of a Secret with the login for the source. If unset, the brokers connect with PLAINTEXT.

    Its key client.properties holds Kafka client settings, as in an AutoMQUser's Secret. A file that these settings
    name, such as a truststore, is the key with that file's base name. A change of the Secret restarts no broker.
    With the settings for Amazon MSK's IAM login, the brokers use the AWS identity of their ServiceAccount.
    """


class LinkTopics(Part):
    """The topics to copy. Patterns have RE2 syntax and must match a whole name."""

    include: Annotated[list[_Pattern], Field(min_length=1, max_length=PATTERNS_MAX)]
    """Patterns of the topics to copy, also of those that are created later. Internal topics are never copied."""
    exclude: Annotated[list[_Pattern], Field(max_length=PATTERNS_MAX)] = []
    """Patterns of topics to leave out."""


class LinkGroups(Part):
    """The offsets of every group that reads the topics are copied. Patterns have RE2 syntax and must match a whole name."""

    include: Annotated[list[_Pattern], Field(max_length=PATTERNS_MAX)] = []
    """Patterns of groups to follow even before they have offsets in the topics."""
    exclude: Annotated[list[_Pattern], Field(max_length=PATTERNS_MAX)] = []
    """Patterns of groups to leave out."""


class AutoMQLinkSpec(Part):
    """The desired state of a link, which copies topics from another cluster with the same offsets."""

    source: LinkSource
    topics: LinkTopics
    groups: LinkGroups = LinkGroups()
    acls: bool = False
    """Whether to copy the source's ACLs for these topics and groups, including deny rules."""
    start_time: AwareDatetime | None = None
    """Record timestamp at which each new copy begins, such as 2026-01-31T00:00:00Z. If unset, all records are copied.

    Compacted topics are always copied whole.
    """
    bytes_per_second: Rate | None = None
    """Maximum copy rate of the whole link, such as 100Mi. If unset, there is no limit."""
    adopt: bool = False
    """Whether to continue topics that already exist in this cluster, if their last batches equal the source's."""
    paused: bool = False
    """Whether copying is paused. The topics stay readable and refuse writes, and no cut-over starts."""
    promote: Annotated[list[_TopicName], Field(max_length=TOPICS_MAX)] = []
    """Names of the topics to cut over to this cluster. Names can be added but never removed.

    Topics that are added together are promoted together, as soon as the copy has caught up and no group reads them at
    the source. The cut-over denies writes to them at the source by ACLs. There is no field for a failover.
    """
    producers_stopped: bool = False
    """Whether to promote without denying writes at the source, which is necessary if it has no authorizer.

    Set it only while no producer writes directly to the source's topics that `promote` names.
    """
    promote_timeout_seconds: Annotated[int, Field(ge=5, le=600)] = 60
    """Seconds after which an unfinished cut-over is given up. The operator tries again five minutes later."""

    model_config = with_rules(
        (
            "oldSelf.promote.all(name, name in self.promote)",
            "names cannot be removed from promote, because a promotion cannot be undone",
        )
    )
