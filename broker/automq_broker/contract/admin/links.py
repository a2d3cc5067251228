"""Admin API models for links, which copy topics with their offsets from another cluster (the source).

Every broker answers these calls. States come from the metadata. Progress is measured by the broker that answers.
States and reasons are plain strings in responses, so that a client can read those that a later release adds.
"""

from typing import Annotated, Final, Literal

from pydantic import Field

from automq_broker.contract.admin.values import TOPICS_MAX, Answer, CountField, Question, SecondsField

LINK_NAME_PATTERN: Final = "^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$"
LOGIN_NAME_PATTERN: Final = "^([a-zA-Z0-9][a-zA-Z0-9._-]{0,252})?$"
LINKS_MAX: Final = 32
"""Maximum number of links in a cluster."""
PATTERNS_MAX: Final = 100

LOGIN_FILES_MISSING: Final = "LoginFilesMissing"
"""The `code` of a problem with the reason SourceLoginFailed, if the broker does not have the login's files."""

FOLLOWING, PAUSED, DRAINING, FAILING_OVER, DEMOTING, PROMOTED, FAILED = TOPIC_STATES = (
    "following",
    "paused",
    "draining",
    "failing-over",
    "demoting",
    "promoted",
    "failed",
)
"""The states of a linked topic."""

FOLLOWED, MOVED = GROUP_STATES = ("followed", "moved")
"""The states of a consumer group that a link covers."""

BEFORE_START_TIME, DELETED_AT_SOURCE, DELETED_HERE, MISSED, NEVER_COPIED, QUICK = SKIP_REASONS = (
    "BeforeStartTime",
    "DeletedAtSource",
    "DeletedHere",
    "Missed",
    "NeverCopied",
    "Quick",
)
"""Why a comparison leaves out offsets without failing."""

LinkName = Annotated[str, Field(pattern=LINK_NAME_PATTERN, description="Name of the link.")]
_Pattern = Annotated[str, Field(min_length=1, max_length=1024)]
_Patterns = Annotated[tuple[_Pattern, ...], Field(max_length=PATTERNS_MAX)]
_Names = Annotated[tuple[Annotated[str, Field(min_length=1, max_length=1024)], ...], Field(max_length=TOPICS_MAX)]


class WantedLink(Question):
    """The settings of a link. Patterns have RE2 syntax and must match a whole name."""

    name: LinkName
    bootstrap: str = Field(min_length=1, max_length=4096, description="The source's brokers: HOST:PORT,HOST:PORT.")
    login: str = Field(
        default="",
        pattern=LOGIN_NAME_PATTERN,
        description="Name of the login for the source, which every broker has as a file. Empty for PLAINTEXT.",
    )
    topics: _Patterns = Field(description="Patterns of the topics to copy. Internal topics are never copied.")
    exclude_topics: _Patterns = Field(default=(), description="Patterns of topics to leave out.")
    groups: _Patterns = Field(
        default=(), description="Patterns of groups to follow even before they have offsets in the topics."
    )
    exclude_groups: _Patterns = Field(default=(), description="Patterns of groups to leave out.")
    acls: bool = Field(
        default=False, description="Whether to copy the ACLs of these topics and groups, and of transactional ids."
    )
    start_time_ms: CountField | None = Field(
        default=None,
        description=(
            "Begin each new copy at this record timestamp. Compacted topics are copied whole. "
            "Default: the source's earliest offset."
        ),
    )
    bytes_per_second: CountField = Field(default=0, description="Limit of the copy rate. 0 means no limit.")
    paused: bool = Field(default=False, description="Whether copying is paused. Paused topics still refuse writes.")
    adopt: bool = Field(
        default=False,
        description="Whether to continue topics that exist here already, if their last batches equal the source's.",
    )


class LinksRequest(Question):
    """A request to create, change and delete links. Each link succeeds or fails independently.

    Links that the request does not name are left alone. Repeating the request changes nothing.
    """

    apply: tuple[WantedLink, ...] = Field(
        default=(),
        max_length=LINKS_MAX,
        description="Links to create or change. The source must be reachable to create one or to change its address.",
    )
    delete: tuple[LinkName, ...] = Field(
        default=(), max_length=LINKS_MAX, description="Links to delete. Refused unless all their topics are promoted."
    )
    force: bool = Field(default=False, description="Delete links even if groups lack their final offsets.")


class LinkProblem(Answer):
    """Something that a link cannot do, or that the user should know."""

    subject: str = Field(description="The topic, group or principal concerned. Empty for the whole link.")
    reason: str = Field(description="A fixed word in CamelCase, such as SourceUnreachable or Diverged.")
    message: str = Field(description="What is wrong and what to do.")
    code: str = Field(
        default="",
        description=f"A fixed word that narrows the reason down, or empty. {LOGIN_FILES_MISSING}: the broker's login "
        "directory has no files for the login.",
    )


class LinksChanged(Answer):
    """The response to a request to create, change and delete links."""

    refused: dict[str, LinkProblem] = Field(description="The reason for each rejected change, by link name.")


class LinkProgress(Answer):
    """How far a copy is behind the source."""

    copied_offsets: int = Field(description="Offsets between the source's start offsets and the copy's end offsets.")
    lag_offsets: int = Field(description="Offsets that the source has and the copy lacks.")
    lag_seconds: float = Field(
        description="Age of the newest source end offsets that the copy has reached. Grows while the source is away."
    )
    remaining_seconds: float | None = Field(
        default=None, description="Estimated time to catch up. Null if unknown, or if the lag is not shrinking."
    )
    is_current: bool = Field(
        default=True,
        description="False if the source did not report its ends. The figures then rest on the last known ends, and "
        "the lag can be larger.",
    )


class Link(Answer):
    """A link with its settings and a summary of its topics and groups."""

    name: str
    bootstrap: str
    login: str
    topics: tuple[str, ...]
    exclude_topics: tuple[str, ...]
    groups: tuple[str, ...]
    exclude_groups: tuple[str, ...]
    acls: bool
    start_time_ms: int | None
    bytes_per_second: int
    paused: bool
    adopt: bool
    source_cluster_id: str = Field(description="The source's cluster id, recorded when the link was created.")
    source_problem: LinkProblem | None = Field(
        default=None, description="Why the source cannot be used now. Null if it answered the last measurement."
    )
    measured_ms: int | None = Field(
        default=None, description="When the source and the progress were measured. Null until the first result."
    )
    topic_states: dict[str, int] = Field(description="Number of topics in each state.")
    group_states: dict[str, int] = Field(description="Number of groups in each state.")
    progress: LinkProgress | None = Field(
        default=None,
        description="The total of the topics that are being copied. Null until it has been measured, and while the "
        "source does not answer and no lag is known.",
    )
    lag_seconds: float | None = Field(default=None, description="As in `progress`, but also known without the source.")
    stray_offsets: int = Field(default=0, description="Offsets written at the source after topics were promoted.")
    problems: tuple[LinkProblem, ...] = Field(
        default=(), description="Failed topics, and matching topics that cannot be linked. At most 100."
    )
    stalled: tuple[LinkProblem, ...] = Field(
        default=(),
        description="Parts that make no progress although the source answers: copies, forwarding, cut-overs, and the "
        "synchronisation of groups, topics and ACLs. At most 100.",
    )
    warnings: tuple[LinkProblem, ...] = Field(
        default=(), description="What to know, such as missed records and groups that need move-group. At most 100."
    )
    missed_offsets: int = Field(default=0, description="Offsets that the source deleted before they were copied.")


class Links(Answer):
    """All links, sorted by name."""

    links: tuple[Link, ...]
    is_enabled: bool = Field(description="Whether links can be created. Always true.")


class LinkedTopic(Answer):
    """The state and progress of one linked topic."""

    name: str
    state: str = Field(description=f"One of {', '.join(TOPIC_STATES)}.")
    partitions: int
    reason: str = Field(default="", description="Why the topic failed, or why its last cut-over was given up.")
    message: str = Field(default="", description="The details of `reason`.")
    progress: LinkProgress | None = Field(default=None, description="Null if promoted, failed or unknown.")
    lag_seconds: float | None = Field(default=None, description="As in `progress`, but also known without the source.")
    stray_offsets: int = Field(default=0, description="Offsets written at the source after the promotion.")
    missed_offsets: int = Field(default=0, description="Offsets that the source deleted before they were copied.")
    dropped_configs: tuple[str, ...] = Field(default=(), description="Configs of the source that are not copied.")


class LinkedGroup(Answer):
    """The state of one consumer group that a link covers."""

    name: str
    state: str = Field(description="followed: the group runs at the source. moved: it runs here.")
    message: str = Field(default="", description="Why the group cannot move yet, or a warning.")
    reason: str = Field(default="", description="A fixed word for `message`, such as NeedsMoveGroup, or empty.")


class LinkStatus(Answer):
    """A link with a page of its topics, sorted by name."""

    link: Link
    topics: tuple[LinkedTopic, ...]
    groups: tuple[LinkedGroup, ...] = Field(
        description="The link's groups, on the first page only. At most 1000, by preference those with a message."
    )
    next: str | None = Field(default=None, description="Value of `after` for the next page. Null on the last page.")


class CheckLinkRequest(Question):
    """A request to report what a link would copy. It changes nothing."""

    link: WantedLink


class CheckedTopic(Answer):
    """A topic of the source that a link would copy."""

    name: str
    partitions: int
    offsets: int = Field(description="Offsets to copy, over all partitions.")
    size_bytes: int | None = Field(description="Estimated bytes to copy. Null if no sample could be read.")
    dropped_configs: tuple[str, ...] = Field(description="Configs of the source that would not be copied.")
    is_compacted: bool = Field(default=False, description="Whether it is compacted, and so copied whole.")
    skipped_offsets: int = Field(default=0, description="Offsets that the start time leaves out, over all partitions.")


class LinkChecked(Answer):
    """What a link would copy, what it cannot copy, and how long the copy would take."""

    source_cluster_id: str
    topics: tuple[CheckedTopic, ...]
    groups: tuple[str, ...] = Field(description="The source's groups that match.")
    acls: int | None = Field(description="Number of ACLs to copy. Null unless the link copies ACLs.")
    can_fence: bool = Field(description="Whether a cut-over can deny writes at the source with ACLs.")
    fence_scope: str = Field(default="", description="Which producers those ACLs stop. Empty without a fence.")
    problems: tuple[LinkProblem, ...] = Field(description="What cannot be copied.")
    warnings: tuple[LinkProblem, ...] = Field(description="What to know or prepare before a cut-over.")
    size_bytes: int = Field(description="Estimated bytes to copy, over all topics.")
    bytes_per_second: float | None = Field(description="The rate that the estimate assumes. Null without records.")
    rate_basis: str = Field(description="Where that rate comes from.")
    seconds: float | None = Field(description="Estimated duration of the first copy.")


class _TopicSelection(Question):
    link: LinkName
    topics: _Names = Field(default=(), description="Names of linked topics.")
    pattern: _Pattern | None = Field(default=None, description="Also select the link's topics that match this pattern.")


class VerifyLinkRequest(_TopicSelection):
    """A request to check that linked topics are complete and equal to the source. One call works for a few seconds."""

    full: bool = Field(default=False, description="Compare all batches, not only each partition's first and last ones.")
    after: str = Field(
        default="",
        pattern="^([a-zA-Z0-9._-]{1,249}/[0-9]{1,9}(/[0-9]{1,18}){1,2})?$",
        description="`next` of the previous response.",
    )


class LinkVerified(Answer):
    """The result of comparing batches at both sides."""

    partitions: int = Field(description="Partitions whose comparison ended in this call.")
    batches: int = Field(description="Batches that are equal at both sides.")
    size_bytes: int = Field(description="Size of those batches.")
    skipped_batches: int = Field(description="Batches that were not compared, because compaction changed one side.")
    skipped_offsets: dict[str, int] = Field(
        description=f"Offsets that were not compared, by reason: {', '.join(SKIP_REASONS)}."
    )
    dropped_topics: tuple[str, ...] = Field(
        default=(), description="Topics that were not compared, because their copies were dropped or deleted."
    )
    differences: tuple[LinkProblem, ...] = Field(
        description="Topics that are not being copied, and the first difference or missing records of each partition."
    )
    next: str | None = Field(default=None, description="Value of `after` for the next call. Null when done.")


class PromoteRequest(_TopicSelection):
    """A request to start the cut-over of topics. They are promoted together or not at all.

    The response does not wait for the end. Topics that are draining or promoted are left alone.
    """

    dry_run: bool = Field(default=False, description="Only check whether the cut-over could start.")
    producers_stopped: bool = Field(
        default=False, description="Do not fence the source: the caller states that nothing writes to it directly."
    )
    timeout_seconds: SecondsField = Field(default=60, description="After this time the topics follow again.")


class FailoverRequest(_TopicSelection):
    """A request to make topics writable without the source. Records that were not copied yet are lost."""

    accept_loss: bool = Field(default=False, description="False only reports what would be lost.")


class ReverseRequest(Question):
    """A request to stop writes to topics and make them copies of the link's source. Send it to the old primary.

    The link must exist here and be paused. Repeat the request until it is done, which means that all writes have ended.
    Then promote the topics at the source, and resume the link.
    """

    link: LinkName
    topics: _Names = Field(description="Names of topics of this cluster.")


class ChangeLinkRequest(_TopicSelection):
    """A request to change the state of a link, or of some of its topics or groups."""

    action: Literal["pause", "resume", "abort", "recopy", "drop", "move-group", "return"] = Field(
        description=(
            "pause, resume: the selected topics, or the whole link if none are selected. resume also continues a "
            "selected topic that has failed as Overrun or TooLate. abort: undo a cut-over or a demotion. "
            "recopy: delete the copy and begin again. drop: delete the copy and leave the topic out. "
            "move-group: let groups run here. return: commit moved groups' offsets at the source."
        )
    )
    groups: _Names = Field(default=(), description="Group ids, for move-group and return.")
    all_groups: bool = Field(default=False, description="For move-group: all groups that the link still follows.")
    force: bool = Field(
        default=False, description="For move-group: do not ask the source, and keep the offsets that were last copied."
    )


class LinkActed(Answer):
    """The response to an action on a link."""

    is_done: bool = Field(description="False if `problems` prevented the action, or if it was a dry run.")
    topics: tuple[str, ...] = Field(default=(), description="The selected topics.")
    groups: tuple[str, ...] = Field(default=(), description="The groups that the action concerns.")
    problems: tuple[LinkProblem, ...] = Field(default=(), description="What prevents the action.")
    warnings: tuple[LinkProblem, ...] = Field(default=(), description="What to know, such as what a failover loses.")
    fence_scope: str = Field(
        default="", description="Which producers the fence of a cut-over stops. Empty without one."
    )
