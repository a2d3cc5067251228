"""A link's notes in the metadata: what one broker has found, and the status at every broker must show."""

from collections.abc import Iterable, Mapping
from enum import Enum

from automq_broker.metadata import keyspaces
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.state_tables import StateTables


class Notes(Enum):
    """A kind of notes, each of which maps a key to a sentence for users. `keyspaces` describes the kinds."""

    FAILING_STEPS = keyspaces.LINK_FAILING_STEPS
    GROUPS_IN_GAPS = keyspaces.LINK_GROUPS_IN_GAPS
    LATE_COMMITS = keyspaces.LINK_LATE_COMMITS
    GROUPS_DESELECTED = keyspaces.LINK_GROUPS_DESELECTED

    def of(self, state: StateTables, link_name: str) -> Mapping[str, str]:
        """Return a link's notes of this kind."""
        return self.value.of(link_name).read(state)

    def changing(self, link_name: str, added: Mapping[str, str], removed: Iterable[str] = ()) -> SetConfigs:
        """Return the command that stores and deletes notes."""
        return self.value.of(link_name).command(added, removed)
