"""Reads and changes links through the admin API."""

from collections.abc import Sequence
from dataclasses import dataclass

from automq_broker.contract import admin
from automq_broker.contract.admin import links

from automq_operator.act.context import Brokers
from automq_operator.broker_api import NoAnswerError


@dataclass(frozen=True, slots=True)
class LinkApi:
    """The link calls of one broker. Each raises NoAnswerError or RefusedError.

    All calls of a reconcile go to one broker, so that they see each other's changes. A call that waits for a silent
    source is not repeated at other brokers either.
    """

    brokers: Brokers
    node_id: int

    async def all_links(self) -> links.Links:
        """Return the cluster's links."""
        return await self.brokers.read(self.node_id, admin.LINKS, links.Links)

    async def topics(self, link: str) -> dict[str, links.LinkedTopic]:
        """Return all topics of a link by name."""
        found: dict[str, links.LinkedTopic] = {}
        after: str | None = ""
        while after is not None:
            page = await self.brokers.read(
                self.node_id, admin.LINK_STATUS, links.LinkStatus, link=link, after=after, limit=admin.PAGE_ROWS_MAX
            )
            found |= {each.name: each for each in page.topics}
            after = page.next
        return found

    async def apply(self, wanted: links.WantedLink) -> links.LinkProblem | None:
        """Create or change a link. Return the reason if the brokers refuse it."""
        request = links.LinksRequest(apply=(wanted,))
        changed = await self.brokers.change((self.node_id,), admin.APPLY_LINKS, links.LinksChanged, request)
        return changed.refused.get(wanted.name)

    async def pause(self, link: str) -> bool:
        """Pause a whole link. Return False if a running cut-over prevents that."""
        request = links.ChangeLinkRequest(link=link, action="pause")
        return (await self.brokers.change((self.node_id,), admin.CHANGE_LINK, links.LinkActed, request)).is_done

    async def promote(self, request: links.PromoteRequest) -> links.LinkActed:
        """Start a cut-over, without waiting for its end."""
        return await self.brokers.change((self.node_id,), admin.PROMOTE_LINK, links.LinkActed, request)


async def first_answer(brokers: Brokers, answering: Sequence[int]) -> tuple[LinkApi, links.Links]:
    """Return the first of these brokers that lists the links, and its list.

    Raises NoAnswerError or RefusedError.
    """
    for node_id in answering:
        api = LinkApi(brokers, node_id)
        try:
            return api, await api.all_links()
        except NoAnswerError:
            continue
    raise NoAnswerError("no broker answers")
