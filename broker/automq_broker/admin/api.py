"""Authenticates and routes the requests of the broker's admin HTTP API (/v1), and builds its error responses.

The views and actions do the work.

Reads need the token if one is configured. Changes always need it, so nothing can be changed without a token file. The
exception is a single broker's links: for those, a token that `automq link` puts into the data directory is enough.
Errors are application/problem+json (RFC 9457), each with one line that says what to do.
"""

import contextlib
import json
import re
from collections.abc import Awaitable, Callable
from functools import cache
from http import HTTPStatus
from pathlib import Path
from typing import Any, TypeVar

from pydantic import ValidationError

from automq_broker.admin import cluster_views as views
from automq_broker.admin.cluster_actions import ClusterActions, SavingCopy, UnknownBroker
from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.failover_report import FailoverReport
from automq_broker.admin.http import Handler, Request, Response, Routes, describe_validation_error, problem
from automq_broker.admin.impact import ClusterImpact
from automq_broker.admin.import_calls import ImportCalls, ImportRequest
from automq_broker.admin.openapi import description
from automq_broker.admin.point_calls import PointCalls, PointRefused, PointRequest, list_points
from automq_broker.admin.policy_actions import policies
from automq_broker.admin.table_views import table_page
from automq_broker.admin.token import Token
from automq_broker.admin.topic_actions import topics
from automq_broker.admin.trash_calls import TrashRefused, trash_page
from automq_broker.cluster_jobs.erasure import ClusterErasure
from automq_broker.cluster_jobs.restore_holds import release_effects
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract import admin
from automq_broker.contract.admin import refusals
from automq_broker.contract.admin.erasure import EraseRequest
from automq_broker.contract.admin.failover_readiness import FailoverReadinessRequest
from automq_broker.contract.admin.impact import IMPACT
from automq_broker.contract.admin.restore import ReleaseClusterHoldsRequest
from automq_broker.contract.admin.topic_policies import TopicPoliciesRequest
from automq_broker.contract.admin.trash import PurgeRequest, ReleaseHoldRequest, RestoreRequest
from automq_broker.contract.admin.values import build_models
from automq_broker.contract.local import LINK_TOKEN_FILE
from automq_broker.controller.balancing.balancer import Balancer
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.config import Quorum
from automq_broker.coordinators.groups import GroupCoordinators
from automq_broker.engine.engine import Engine
from automq_broker.engine.retention.object_gc import ObjectGarbageCollector
from automq_broker.handlers.context import BrokerConfigs
from automq_broker.kernel.errors import AutomqError, Bug, ClientFault, Fenced, NotMine, Refused, Retry
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import Steps
from automq_broker.link.control.context import UnknownLink
from automq_broker.link.control.service import LinkControl
from automq_broker.ports import BucketDenied, BucketUnavailable, Clock, Metadata
from automq_broker.security.oauth import OwnTokenCheck
from automq_broker.wire.codes import ErrorCode

build_models()

T = TypeVar("T")


class ClusterApi:
    """Serves the admin API under /v1 from this broker's metadata. Returns 503 until `serve` is called."""

    def __init__(
        self,
        node_id: int,
        decisions: DecisionLog,
        token: Token | None,
        clock: Clock,
        link_token_file: Path | None = None,
    ) -> None:
        self._link_token_file = link_token_file
        self._links: LinkControl | None = None
        self._groups: GroupCoordinators | None = None
        self._erasure: ClusterErasure | None = None
        self._points: PointCalls | None = None
        self._imports: ImportCalls | None = None
        self._node_id = node_id
        self._decisions = decisions
        self._token = token
        self._clock = clock
        self._metadata: Metadata | None = None
        self._controller: Callable[[], admin.Controller] = lambda: admin.Controller(node_id=None)
        self._balancer: Balancer | None = None
        self._cost: ClusterCost | None = None
        self._actions: ClusterActions | None = None
        self._engine: Engine | None = None
        self.failover = FailoverReport(clock)
        self.impact: ClusterImpact | None = None
        self.is_takeover_stuck: Callable[[], bool] = lambda: False
        self.own_token_check: Callable[[], OwnTokenCheck | None] = lambda: None
        self.required_tls: admin.RequiredTls | None = None
        self.would_expose_copies = False

    def serve(
        self,
        metadata: Metadata,
        controller: Callable[[], admin.Controller],
        balancer: Balancer | None,
        sweeper: ObjectGarbageCollector,
        configs: BrokerConfigs,
        cost: ClusterCost,
        query_quorum: Callable[[], Awaitable[Quorum]],
    ) -> None:
        """Start serving requests, once the broker has loaded the metadata. A single broker has no balancer."""
        self._metadata = metadata
        self._balancer = balancer
        self._cost = cost
        self._imports = ImportCalls(metadata, self._clock, configs)
        self._controller = controller
        self._actions = ClusterActions(
            metadata,
            self._decisions,
            balancer,
            sweeper,
            self._clock,
            configs,
            self._node_id,
            query_quorum,
            would_expose_copies=self.would_expose_copies,
        )

    def serve_links(self, links: LinkControl) -> None:
        """Start serving the calls about links."""
        self._links = links

    def serve_tables(self, groups: GroupCoordinators) -> None:
        """Start serving the state of tables, which the table worker keeps in a consumer group."""
        self._groups = groups

    def serve_release_effects(self, engine: Engine) -> None:
        """Start serving the prediction of what the release of the holds deletes."""
        self._engine = engine

    def serve_erasure(self, erasure: ClusterErasure) -> None:
        """Start serving requests to erase."""
        self._erasure = erasure

    def serve_points(self, points: PointCalls) -> None:
        """Start serving the calls that change restore points."""
        self._points = points

    def routes(self) -> Routes:
        """Return a route for every call in the contract, and for the OpenAPI document."""
        found: dict[tuple[str, str], Handler] = {
            ("GET", admin.OPENAPI_PATH): lambda _: Response(body=_description_page(), content_type="application/json")
        }
        for call in admin.CALLS:
            found[call.method, call.path] = self._handler(call)
        return found

    def _handler(self, call: admin.Call) -> Handler:
        async def handle(request: Request) -> Response:
            refusal = self._refusal(call, request)
            if refusal is not None:
                return refusal
            try:
                answer = await self._work(call, request)
            except ValidationError as error:
                return problem(HTTPStatus.BAD_REQUEST, describe_validation_error(error))
            except (AutomqError, BucketUnavailable, BucketDenied) as error:
                return _problem_of(error)
            return Response(body=answer.model_dump_json(indent=2).encode() + b"\n", content_type="application/json")

        return handle

    def _refusal(self, call: admin.Call, request: Request) -> Response | None:
        """Return the error response if the caller is not authorised, else None."""
        if self._token is None:
            if call.method == "GET":
                return None
            if self._link_token_file is not None and call in admin.LINK_CALLS:
                return _link_refusal(self._link_token_file, request)
            detail = (
                "nothing can be changed: this broker has no automq.admin.token.file. "
                "Restart it with that setting, and give commands the same file as --token-file"
            )
            return problem(HTTPStatus.FORBIDDEN, detail, code=refusals.READ_ONLY)
        if self._token.admits(request.headers.get("authorization", "")):
            return None
        return problem(
            HTTPStatus.UNAUTHORIZED,
            "the bearer token of automq.admin.token.file is needed",
            {"WWW-Authenticate": 'Bearer realm="automq"'},
        )

    async def _work(self, call: admin.Call, request: Request) -> admin.Answer:
        metadata, actions, cost = self._metadata, self._actions, self._cost
        if metadata is None or actions is None or cost is None:
            raise Retry("the broker is starting and has not loaded the cluster's metadata yet", 1.0)
        if call in admin.LINK_CALLS:
            return await self._link_work(call, request)
        if call.question is not None:
            return await self._change(actions, call.question.model_validate_json(request.body or b"null"))
        _check_query(call, request)
        if call in (admin.COST, IMPACT):
            return await (cost.report() if call is admin.COST else _started(self.impact).report())
        if call is admin.RELEASE_EFFECTS:
            return await release_effects(_started(self._engine))
        if call is admin.TABLES:
            if self._groups is None:
                raise Retry("the broker is starting", 1.0)
            after, limit = request.query.get("after", ""), _limit(request.query.get("limit"))
            now_ms = self._clock.now_ms()
            return await table_page(metadata.state, self._groups, self._node_id, now_ms, after=after, limit=limit)
        # A page has a bounded size, and the operator waits only two seconds for it.
        return await run_sliced(self._read(call, request, metadata), Priority.URGENT)

    async def _change(self, actions: ClusterActions, question: admin.Question) -> admin.Answer:
        if isinstance(question, FailoverReadinessRequest):
            return self.failover.note(question)
        if isinstance(question, EraseRequest):
            return await _started(self._erasure).request(question)
        if isinstance(question, PointRequest):
            return await _started(self._points).change(question)
        if isinstance(question, ImportRequest):
            return await _started(self._imports).change(question)
        return await _act(actions, question)

    async def _link_work(self, call: admin.Call, request: Request) -> admin.Answer:
        if self._links is None:
            raise Retry("the broker is starting", 1.0)
        if call.question is not None:
            return await self._links.act(call.question.model_validate_json(request.body or b"null"))
        _check_query(call, request)
        if call is admin.LINKS:
            return await self._links.views.links()
        after, limit = request.query.get("after", ""), _limit(request.query.get("limit"))
        if not re.fullmatch(call.query["after"]["pattern"], after):
            raise _wrong("after: no topic has such a name")
        return await self._links.views.status(request.query.get("link", ""), after, limit)

    def _read(self, call: admin.Call, request: Request, metadata: Metadata) -> Steps[admin.Answer]:  # noqa: PLR0911 - one per call
        match call.name:
            case "topic-policies":
                return (yield from policies(metadata.state, request.query.get("prefix")))
            case "cluster":
                summary = views.cluster(metadata.state, self._node_id, self._controller())
                login = admin.ServiceAccountLogin(**check._asdict()) if (check := self.own_token_check()) else None
                own = {"is_takeover_stuck": self.is_takeover_stuck(), "service_account_login": login}
                return summary.model_copy(update=own | {"admin_tls": self.required_tls})
            case "brokers":
                return views.brokers(metadata.state, self._load_of)
            case "partitions" | "topics" | "trash":
                page = _PAGES[call.name]
                limit = _limit(request.query.get("limit"))
                return (yield from page(metadata.state, after=request.query.get("after", ""), limit=limit))
            case "points":
                return (yield from list_points(metadata.state, self._clock.now_ms()))
            case "moves":
                return (yield from views.moves(metadata.state))
            case "recoveries":
                return views.recoveries(metadata.state)
            case "decisions":
                newest = self._decisions.newest_first()
                return admin.Decisions(decisions=tuple(admin.Decision(**each._asdict()) for each in newest))
            case _:
                raise Bug(f"{call.path} is in the contract and not served")

    def _load_of(self, node_id: NodeId) -> admin.Load | None:
        rates = self._balancer.load_of(node_id) if self._balancer is not None else None
        if self._balancer is None or rates is None:
            return None
        return admin.Load(
            bytes_in_per_s=rates.bytes_in,
            bytes_out_per_s=rates.bytes_out,
            wal_used_bytes=rates.last.wal_used_bytes,
            wal_capacity_bytes=rates.last.wal_capacity_bytes,
            connections=rates.last.connections,
            silent_ms=round(self._balancer.silent_s(rates) * 1000),
        )


_PAGES: dict[str, Callable[..., Steps[admin.Answer]]] = {
    "partitions": views.partitions,
    "topics": topics,
    "trash": trash_page,
}

_ACTIONS: dict[type[admin.Question], Callable[[ClusterActions, Any], Awaitable[admin.Answer]]] = {
    admin.DrainRequest: ClusterActions.drain,
    admin.BalanceRequest: ClusterActions.balance,
    admin.FenceRequest: ClusterActions.fence,
    admin.RescueRequest: ClusterActions.rescue,
    admin.AdoptDoneRequest: ClusterActions.adopt_done,
    admin.AcceptWalLossRequest: ClusterActions.accept_wal_loss,
    admin.StopClusterRequest: ClusterActions.stop_cluster,
    admin.ForgetRequest: ClusterActions.forget,
    admin.ConfigsRequest: ClusterActions.configure,
    admin.FeaturesRequest: ClusterActions.raise_features,
    admin.TopicsRequest: ClusterActions.apply_topics,
    TopicPoliciesRequest: ClusterActions.apply_topic_policies,
    RestoreRequest: ClusterActions.change_trash,
    PurgeRequest: ClusterActions.change_trash,
    ReleaseHoldRequest: ClusterActions.change_trash,
    ReleaseClusterHoldsRequest: ClusterActions.release_holds,
    admin.UsersRequest: ClusterActions.apply_users,
    admin.ScalingRequest: ClusterActions.note_scaling,
    admin.SweepRequest: ClusterActions.sweep,
}


def _started(service: T | None) -> T:
    if service is None:
        raise Retry("the broker is starting", 1.0)
    return service


async def _act(actions: ClusterActions, question: admin.Question) -> admin.Answer:
    work = _ACTIONS.get(type(question))
    if work is None:
        raise Bug(f"{type(question).__name__} is in the contract and not served")
    return await work(actions, question)


def _link_refusal(token_file: Path, request: Request) -> Response | None:
    """Return the error response unless the request has the token in `token_file`, which may not exist."""
    with contextlib.suppress(Refused):
        if Token(token_file).admits(request.headers.get("authorization", "")):
            return None
    return problem(
        HTTPStatus.FORBIDDEN,
        f"this broker has no automq.admin.token.file, so links need the token in {LINK_TOKEN_FILE} in its data directory",
        code=refusals.LINK_TOKEN_NEEDED,
    )


@cache
def _description_page() -> bytes:
    """Return the OpenAPI document. COST: built on the first request, not at every start."""
    return json.dumps(description(), indent=1).encode()


def _check_query(call: admin.Call, request: Request) -> None:
    unknown = sorted(set(request.query) - set(call.query))
    if unknown:
        raise _wrong(f"{call.path} takes no {', '.join(unknown)}; allowed: {', '.join(call.query) or 'nothing'}")


def _wrong(message: str) -> ClientFault:
    return ClientFault(ErrorCode.INVALID_REQUEST, message)


def _limit(value: str | None) -> int:
    if value is None:
        return admin.PAGE_ROWS_MAX
    if not (value.isascii() and value.isdigit()) or len(value) > 9 or not 1 <= int(value) <= admin.PAGE_ROWS_MAX:
        raise _wrong(f"limit: {value!r} is not from 1 to {admin.PAGE_ROWS_MAX}")
    return int(value)


def _problem_of(error: Exception) -> Response:  # noqa: PLR0911 - one per kind of error
    """Return the HTTP error response for an expected error. Other errors are bugs and are raised again."""
    match error:
        case UnknownBroker():
            return problem(HTTPStatus.NOT_FOUND, str(error), code=refusals.UNKNOWN_BROKER)
        case UnknownLink():
            return problem(HTTPStatus.NOT_FOUND, str(error), code=refusals.UNKNOWN_LINK)
        case TrashRefused(code=code) | PointRefused(code=code):
            is_unknown = code in (refusals.NOT_IN_TRASH, refusals.UNKNOWN_POINT)
            status = HTTPStatus.NOT_FOUND if is_unknown else HTTPStatus.CONFLICT
            return problem(status, str(error), code=code)
        case ClientFault():
            return problem(HTTPStatus.BAD_REQUEST, str(error))
        case Refused() | Fenced() | NotMine():
            return problem(HTTPStatus.CONFLICT, str(error))
        case SavingCopy():
            return problem(HTTPStatus.SERVICE_UNAVAILABLE, str(error), {"Retry-After": "1"}, code=refusals.SAVING_COPY)
        case Retry():
            return problem(
                HTTPStatus.SERVICE_UNAVAILABLE, str(error), {"Retry-After": f"{max(1, round(error.delay_s))}"}
            )
        case BucketUnavailable() | BucketDenied():
            return problem(HTTPStatus.SERVICE_UNAVAILABLE, f"the bucket: {error}", {"Retry-After": "1"})
        case _:
            raise error
