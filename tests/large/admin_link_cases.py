"""The calls about links, for a link that copies a tenth as many topics as the cluster has."""

import contextlib
import tempfile
from pathlib import Path

from automq_broker.contract import admin
from large.admin_console_cases import Visitor
from large.cases import covers
from large.large_broker import TOPICS, LargeBroker, until
from large.routes import console_calls

_LINKED = [f"linked.{n}" for n in range(len(TOPICS) // 10)]
_CHANGE_LINES_MAX = 1500 * len(_LINKED)
"""One atomic metadata command links up to 100 topics, and one changes the state of all selected topics."""


class _Source(LargeBroker):
    """A second cluster, which has only the linked topics."""

    def _fill(self):
        topics = [{"name": name, "num_partitions": 3, "replication_factor": 1} for name in _LINKED]
        self.root.ok("CreateTopics", topics=topics, timeout_ms=60_000)


@covers(
    *("GET /v1/links", "GET /v1/link-status", "POST /v1/check-link", "POST /v1/apply-links", "POST /v1/verify-link"),
    *("POST /v1/change-link", "POST /v1/promote-link", "POST /v1/failover-link", "POST /v1/reverse-link"),
    *console_calls("cluster links", "cluster link", "cluster topic-link"),
)
def link_from_its_check_to_its_deletion(large):
    visitor, everything = Visitor(large), {"link": "old", "topics": _LINKED}
    most = {"link": "old", "topics": sorted(set(_LINKED) - set(_LINKED[::3]))}

    def act(call, **fields):
        acted = large.call(call, **fields)
        assert acted.is_done, acted.problems

    def until_state(state, count=None):
        until(lambda: large.call(admin.LINKS).links[0].topic_states.get(state) == (count or len(_LINKED)))

    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        source = _Source(Path(directory), stack)
        link = {"name": "old", "bootstrap": f"127.0.0.1:{source.port}", "topics": ["linked.*"]}
        with large.measuring():
            assert len(large.call(admin.CHECK_LINK, link=link).topics) == len(_LINKED)
        with large.measuring(lines_max=_CHANGE_LINES_MAX):
            assert large.call(admin.APPLY_LINKS, apply=[link]).refused == {}
            until_state("following")
            until(lambda: not large.call(admin.CLUSTER).partitions_moving)
        # Not sliced: `linked_topics` scans all topics, and the fetcher plans each fetch over all linked partitions.
        with large.measuring(lines_max=20 * len(TOPICS) + 600 * len(_LINKED)):
            assert len(large.call(admin.LINK_STATUS, link="old").topics) == len(_LINKED)
            assert len(visitor.view("link", link="old")["topics"]) == len(_LINKED)
            assert visitor.view("links")["links"][0]["name"] == visitor.view("topic-link", topic=_LINKED[0])["link"]
            assert b'link="old"' in large.http("GET", "/metrics")
            assert large.call(admin.VERIFY_LINK, **everything).differences == ()
        with large.measuring(lines_max=_CHANGE_LINES_MAX):
            act(admin.CHANGE_LINK, **everything, action="pause")
            act(admin.CHANGE_LINK, **everything, action="resume")
            until(lambda: large.call(admin.PROMOTE_LINK, **most, producers_stopped=True).is_done)
            until_state("promoted", len(most["topics"]))
            act(admin.FAILOVER_LINK, link="old", topics=_LINKED[::3], accept_loss=True)
            until_state("promoted")
            act(admin.CHANGE_LINK, link="old", action="pause")
            until(lambda: large.call(admin.REVERSE_LINK, **everything).is_done)
            act(admin.CHANGE_LINK, **everything, action="abort")
            assert large.call(admin.APPLY_LINKS, delete=["old"]).refused == {}
    large.root.ok("DeleteTopics", topics=[{"name": name} for name in _LINKED], timeout_ms=60_000)
