"""The cluster metadata's state machine, which validates requested changes and applies committed records.

`decide` changes nothing. `replay` is the only mutator and never refuses. A `draft` is a cheap layer on which a batch of
commands is decided in order before it is stored; readers of the base state do not see it. The same records produce the
same state on every broker.
"""

from collections.abc import Callable
from typing import Any, Final, TypeVar, cast

from automq_broker.metadata import replay as replaying
from automq_broker.metadata.commands import (
    AcceptWalLoss,
    AdvanceStart,
    AllocateObjectIds,
    AllocateProducerIds,
    AssignStreams,
    CloseStream,
    Command,
    CommitObject,
    ConfirmWal,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    FenceNode,
    ForgetNode,
    ForgetObjects,
    NodeRecovered,
    NodeStopped,
    OpenStream,
    RegisterNode,
    ReplaceObjects,
    RetireBlock,
    SetConfigs,
    StopCluster,
    TakeoverDone,
    TakeOverNode,
    UnfenceNode,
)
from automq_broker.metadata.control import (
    copies,
    hidden,
    imports,
    links,
    nodes,
    objects,
    points,
    streams,
    topics,
    trash,
)
from automq_broker.metadata.copies import ClearTakenStreams, CloseFromCopy, GrantCopyTakeover, InheritCopy, SetFollower
from automq_broker.metadata.decision import Decision
from automq_broker.metadata.hidden import ExpireHidden, HideRecords, LowerStarts, PurgeHidden, UndeleteRecords
from automq_broker.metadata.imports import AddToImport, BeginImport
from automq_broker.metadata.links import (
    ChangeLinkedTopics,
    DeleteLink,
    LinkTopics,
    MarkCaughtUp,
    PutLink,
    SealPartitions,
)
from automq_broker.metadata.points import AddPoint, ConfirmPoint, KeepPoint, RemovePoint, UnpinObjects
from automq_broker.metadata.records import Record
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.trash import FinishImport, PurgeTopic, ReleaseHold, RestoreTopic, SettleStream

R = TypeVar("R")

_RULES: Final[dict[type, Callable[[Any, Any], Decision[Any]]]] = {
    RegisterNode: nodes.register,
    ConfirmWal: nodes.confirm_wal,
    NodeRecovered: nodes.recovered,
    NodeStopped: nodes.stopped,
    FenceNode: nodes.fence,
    UnfenceNode: nodes.lift,
    TakeOverNode: nodes.take_over,
    TakeoverDone: nodes.takeover_done,
    AcceptWalLoss: nodes.accept_wal_loss,
    ForgetNode: nodes.forget,
    StopCluster: nodes.stop_cluster,
    CreateTopic: topics.create,
    DeleteTopic: topics.delete,
    CreatePartitions: topics.grow,
    SetConfigs: topics.set_configs,
    AssignStreams: topics.assign,
    OpenStream: streams.open_stream,
    CloseStream: streams.close_stream,
    AdvanceStart: streams.advance_start,
    HideRecords: hidden.hide,
    ExpireHidden: hidden.expire,
    UndeleteRecords: hidden.undelete,
    LowerStarts: hidden.lower_starts,
    PurgeHidden: hidden.purge,
    AllocateObjectIds: objects.lease_object_ids,
    AllocateProducerIds: objects.lease_producer_ids,
    CommitObject: objects.commit,
    ReplaceObjects: objects.replace,
    RetireBlock: objects.retire,
    ForgetObjects: objects.forget,
    SetFollower: copies.set_follower,
    GrantCopyTakeover: copies.grant_takeover,
    CloseFromCopy: copies.close_from_copy,
    InheritCopy: copies.inherit_copy,
    ClearTakenStreams: copies.clear_taken,
    RestoreTopic: trash.restore,
    PurgeTopic: trash.purge,
    ReleaseHold: trash.release_hold,
    SettleStream: trash.settle,
    BeginImport: imports.begin,
    AddToImport: imports.add,
    FinishImport: trash.restore,
    AddPoint: points.add,
    ConfirmPoint: points.confirm,
    KeepPoint: points.keep,
    RemovePoint: points.remove,
    UnpinObjects: points.unpin,
    PutLink: links.put,
    DeleteLink: links.delete,
    LinkTopics: links.link_topics,
    ChangeLinkedTopics: links.change,
    SealPartitions: links.seal,
    MarkCaughtUp: links.mark_caught_up,
}


class State(StateTables):
    """The cluster metadata's state machine, which validates requested changes and applies committed records.

    It is not thread-safe.
    """

    __slots__ = ()

    def decide(self, command: Command[R]) -> Decision[R]:
        """Return the command's records and result without applying them. Raises the refusals named in `commands`."""
        return cast("Decision[R]", _RULES[type(command)](self, command))

    def replay(self, record: Record) -> None:
        """Apply a record. This is the only way to change a state, and records must come in log order."""
        replaying.apply(self, record)
