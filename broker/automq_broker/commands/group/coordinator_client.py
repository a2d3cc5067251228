"""The admin client of the `automq group` commands that send requests to a group's coordinator."""

from typing import Any

from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.contract.console_client import GROUP_COMMAND_CLIENT_ID


class CoordinatorClient:
    """librdkafka's admin client, with a way to forget the coordinators that it has found.

    librdkafka 2.16 can keep a dead broker in its coordinator cache after that broker has left the cluster. All later
    requests for the group then time out, although another broker has taken over. Only a new client recovers.
    """

    def __init__(self, cluster: Cluster) -> None:
        """Connect. Raises Refused."""
        self._cluster = cluster.having(client_id=cluster.properties.get("client.id", GROUP_COMMAND_CLIENT_ID))
        self._client = self._cluster.admin()

    def forget_coordinators(self) -> None:
        """Send all further requests through a new client."""
        self._client = self._cluster.unconnected_admin()

    def __getattr__(self, name: str) -> Any:
        """Return a method of the current client."""
        return getattr(self._client, name)
