"""Creates and watches a link through the admin API of one broker process."""

import http.client
import json
from pathlib import Path
from typing import Any

from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until

_TOKEN = "a-token-for-the-tests-of-links-0123456789"


def token_settings(directory: Path) -> dict[str, str]:
    """Write an admin token, and return the broker settings that `LinkAdmin` needs."""
    file = directory / "admin.token"
    file.write_text(_TOKEN)
    return {"automq.admin.token.file": str(file)}


class LinkAdmin:
    """The link `old` of a broker that was started with `token_settings`."""

    def __init__(self, broker: BrokerProcess, source: str) -> None:
        self._broker = broker
        self._source = source

    def apply(self, *topics: str, **settings: object) -> None:
        """Create or change the link, and wait until these topics are linked."""
        link = {"name": "old", "bootstrap": self._source, "topics": topics, **settings}
        assert self.call("apply-links", apply=[link]) == {"refused": {}}
        wait_until(lambda: set(topics) <= self.states().keys(), 30, "the topics are linked", every_s=0.1)

    def states(self) -> dict[str, str]:
        """Return each topic's state, followed by its reason if it has one."""
        topics = self._request("GET", "link-status?link=old")["topics"]
        return {each["name"]: f"{each['state']} {each['reason']}".strip() for each in topics}

    def call(self, path: str, **body: object) -> Any:
        """Send a POST request, and return the response."""
        return self._request("POST", path, json.dumps(body))

    def _request(self, method: str, path: str, body: str | None = None) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self._broker.admin_port, timeout=30)
        try:
            headers = {"Authorization": f"Bearer {_TOKEN}", "Content-Type": "application/json"}
            connection.request(method, f"/v1/{path}", body, headers)
            response = connection.getresponse()
            text = response.read()
        finally:
            connection.close()
        assert response.status == http.client.OK, text
        return json.loads(text)
