"""The admin API client and the options that the `automq link` subcommands share."""

import os
import re
import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import wraps
from pathlib import Path
from typing import Any, Final, TypeVar
from urllib.parse import urlsplit

import click
from pydantic import ValidationError

from automq_broker.commands.common.admin_client import ErrorResponse, connect
from automq_broker.commands.common.admin_options import with_admin_client
from automq_broker.commands.common.output import counted, echo, print_json
from automq_broker.commands.common.patterns import patterns_option
from automq_broker.contract import admin
from automq_broker.contract.admin import links as api
from automq_broker.contract.admin import refusals
from automq_broker.contract.local import LINK_TOKEN_FILE
from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused

A = TypeVar("A", bound=admin.Answer)
Q = TypeVar("Q", bound=admin.Question)

POLL_S: Final = 0.2
_TIMEOUT_S: Final = 30.0
_LOOPBACK: Final = ("127.0.0.1", "localhost", "::1")


class LinkClient:
    """Calls the admin API about links.

    A single broker without an admin token accepts the token in LINK_TOKEN_FILE of its data directory. This client
    creates that file when the broker asks for it, so a user who can write to the directory can manage links.
    """

    def __init__(self, urls: Sequence[str], token_file: Path | None, ca_file: Path | None, data: Path) -> None:
        self._urls, self._ca_file, self._data = urls, ca_file, data
        self._may_create_token = token_file is None and all(urlsplit(url).hostname in _LOOPBACK for url in urls)
        self._connect(token_file)

    def _connect(self, token_file: Path | None) -> None:
        client = connect(urls=self._urls, token_file=token_file, ca_file=self._ca_file, data=self._data)
        self._admin = client.with_timeout(_TIMEOUT_S)

    def send_request(self, call: admin.Call, model: type[A], question: admin.Question | None = None, **query: str) -> A:
        """Make a call. Raises Refused."""
        try:
            return self._admin.send_request(call, model, question, **query)
        except ErrorResponse as refusal:
            if refusal.code != refusals.LINK_TOKEN_NEEDED:
                raise
            if not (self._may_create_token and self._data.is_dir()):
                raise Refused(
                    f"{refusal}: run this on the broker's host, and name that directory with --data"
                ) from None
        self._may_create_token = False
        self._connect(_created_token(self._data / LINK_TOKEN_FILE))
        return self.send_request(call, model, question, **query)

    def status(self, name: str) -> api.LinkStatus:
        """Return a link with all its topics."""
        first = page = self.send_request(admin.LINK_STATUS, api.LinkStatus, link=name)
        topics = list(first.topics)
        while page.next is not None:
            page = self.send_request(admin.LINK_STATUS, api.LinkStatus, link=name, after=page.next)
            topics += page.topics
        return first.model_copy(update={"topics": tuple(topics), "next": None})

    def apply(self, request: api.LinksRequest) -> None:
        """Create, change or delete links. Raises Refused with the first rejection."""
        for refusal in self.send_request(admin.APPLY_LINKS, api.LinksChanged, request).refused.values():
            raise Refused(refusal.message)

    def change(self, name: str, action: str, **fields: Any) -> api.LinkActed:
        """Ask for one of the actions of POST /v1/change-link."""
        request = question(api.ChangeLinkRequest, link=name, action=action, **fields)
        return self.send_request(admin.CHANGE_LINK, api.LinkActed, request)


def _created_token(path: Path) -> Path:
    try:
        with suppress(FileExistsError), open(path, "x", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(secrets.token_urlsafe(32) + "\n")
    except OSError as error:
        raise Refused(f"cannot create {path}: {error.strerror}") from error
    return path


def link_options(run: Callable[..., None]) -> Callable[..., None]:
    """Add the admin API options and --json to a command, which receives `client` and `as_json`."""
    return with_admin_client(run, LinkClient, "Data directory of `automq up` or `automq serve`.")


def _checked_name(_context: click.Context, _parameter: click.Parameter, name: str) -> str:
    if not re.fullmatch(api.LINK_NAME_PATTERN, name):
        raise click.BadParameter("use at most 63 lower-case letters, digits, '-' and '.', with no '-' or '.' at an end")
    return name


link_name = click.argument("name", callback=_checked_name)


def topic_selection(run: Callable[..., None]) -> Callable[..., None]:
    """Add TOPIC..., --all and --pattern to a command, which receives `selection`: the fields for its request."""

    @click.argument("topics", metavar="[TOPIC]...", nargs=-1)
    @click.option("--all", "is_all", is_flag=True, help="Select all topics of the link.")
    @patterns_option("--pattern", "Select the link's topics whose whole name matches.")
    @wraps(run)
    def with_selection(*, topics: tuple[str, ...], is_all: bool, pattern: tuple[str, ...], **options: Any) -> None:
        if not (topics or is_all or pattern):
            raise click.UsageError("Name the topics, or use --all or --pattern.")
        any_pattern = "|".join(f"(?:{each})" for each in pattern) or None
        run(selection={"topics": topics, "pattern": ".*" if is_all else any_pattern}, **options)

    return with_selection


def question(model: type[Q], **fields: Any) -> Q:
    """Build a request. Raises Refused if a value is beyond the API's limits."""
    try:
        return model(**fields)
    except ValidationError as error:
        first = error.errors()[0]
        raise Refused(f"{first['loc'][0]}: {first['msg']}") from error


def line_of(problem: api.LinkProblem) -> str:
    """Format a problem for people."""
    return printable(f"{problem.subject}: {problem.message}" if problem.subject else problem.message)


def show_problems(heading: str, problems: Sequence[api.LinkProblem]) -> None:
    """Print a heading and one line for each problem, if there are any."""
    if problems:
        echo(heading)
    for each in problems:
        echo(f"  {line_of(each)} [{each.reason}]")


def finish(acted: api.LinkActed, as_json: bool, done: str, refused: str = "nothing was changed") -> None:
    """Print the outcome of an action. Raises Refused if it had problems."""
    if as_json:
        print_json(acted.model_dump(mode="json"))
    else:
        show_problems("Warnings:", acted.warnings)
        if len(acted.problems) > 1:
            show_problems("Problems:", acted.problems)
    if len(acted.problems) == 1:
        raise Refused(f"{refused}: {line_of(acted.problems[0])}")
    if acted.problems:
        raise Refused(f"{refused}, because of {len(acted.problems)} problems")
    if not as_json:
        if acted.fence_scope:
            echo(f"The fence: {acted.fence_scope}.")
        echo(done)


def named(names: Sequence[str], noun: str = "topic") -> str:
    """Name a few topics or groups, and count many."""
    return ", ".join(names) if 0 < len(names) <= 5 else counted(len(names), noun)
