"""Sends the polls of idle clusters to their brokers over connections that stay open.

COST: each cluster is polled every two seconds. A thread and a new connection for each poll would take most of an idle
operator's CPU time.

The requests of a reconcile stay in threads. On the event loop, other clusters' reconciles could make them time out, and a
healthy broker would look silent. A poll that times out only starts a reconcile.
"""

import asyncio

import aiohttp
from automq_broker.contract import admin

from automq_operator.broker_api import (
    BODY_BYTES_MAX,
    QUERY_S,
    A,
    Address,
    Addresses,
    BrokerApi,
    NoAnswerError,
    parse_answer,
)


def open_session() -> aiohttp.ClientSession:
    """Return the session that all clusters share. It has no connection limit, so no cluster waits for another."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0),
        cookie_jar=aiohttp.DummyCookieJar(),
        timeout=aiohttp.ClientTimeout(),
        auto_decompress=False,
        skip_auto_headers=("Accept", "Accept-Encoding", "User-Agent"),
    )


class PollingBrokerApi(BrokerApi):
    """A client for one cluster's admin API whose `read` runs on the event loop and reuses its connection."""

    def __init__(self, session: aiohttp.ClientSession, addresses: Addresses, token: str) -> None:
        super().__init__(addresses, token)
        self._session = session

    async def read(self, node_id: int, call: admin.Call, model: type[A], **query: str | int) -> A:
        """See BrokerApi."""
        address = Address(*self._addresses[node_id])
        url = address.url + call.path
        headers = {"Authorization": f"Bearer {self.token}"}
        body = b""
        try:
            async with (
                asyncio.timeout(QUERY_S),
                self._session.request(
                    call.method, url, params=query, headers=headers, allow_redirects=False, **address.tls_options
                ) as response,
            ):
                while more := await response.content.read(BODY_BYTES_MAX - len(body)):
                    body += more
        except (aiohttp.ClientError, OSError) as error:
            raise NoAnswerError(f"broker {node_id}: {error!r}") from error
        return parse_answer(node_id, response.status, body, model)
