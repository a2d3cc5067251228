"""One entry of the row `interfaces`: how it is written, named and run, and the product's own lists of what to measure."""

import shlex
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import click
from automq_broker.cli import automq
from automq_broker.console.calls import SCHEMA_CALLS
from automq_broker.contract.lazy_command import loaded
from automq_broker.schema_registry.rest.api import _CONSTANTS, _ROUTES
from large.routes import admin_routes, console_calls

from bench.interfaces.meter import Usage, run_command, run_program
from bench.interfaces.site import GROWTH, Site


@dataclass(frozen=True)
class Entry:
    """A call that is measured. `line` has placeholders for `Site.values`, and one of these forms:

    automq topic describe wide | kcat -L | GET /v1/topics | registry GET /schemas/ids/{id} | console cluster overview
    """

    line: str
    job: int = 1
    """How many times as much the call reads or changes in the large cluster."""
    body: Any = None
    """The JSON of a request, or a function that returns it for a site."""
    also: tuple[str, ...] = ()
    """The admin routes that do the work of a command, and so need no entry of their own."""
    values: Mapping[str, Any] = field(default_factory=dict)
    """Further values for placeholders. They tell the entries of one route apart."""
    is_read: bool = False
    exit_code: int = 0

    @property
    def title(self) -> str:
        """The entry's name in the table of results."""
        return " ".join([self.line, *(f"{name}={value}" for name, value in self.values.items())])

    def covered(self) -> set[str]:
        """Return the names in `interfaces` that this entry measures."""
        kind, _, rest = self.line.partition(" ")
        own = self.line.partition("?")[0]
        if kind == "automq":
            own = _command_of(rest.split())[0]
        elif kind == "console":
            (own,) = console_calls(rest)
        return set() if kind == "kcat" else {own, *(f"POST /v1/{each}" for each in self.also)}

    def prepared(self, site: Site) -> Callable[[], Usage]:
        """Return a function that makes the call, and returns the usage of its command."""
        kind, *words = shlex.split(self.line.format_map(site.values | dict(self.values)))
        output = site.directory / "output"
        if kind == "automq":
            return partial(run_command, [*words, *_addresses(words, site)], output, self.exit_code)
        if kind == "kcat":
            return partial(run_program, [kind, "-q", "-b", site.broker.bootstrap, *words], output)
        body = self.body(site) if callable(self.body) else self.body
        if kind == "console":
            body = {**(body or {}), **({"view": words[1]} if words[1:] else {})}
            words = ["POST", f"/console/api/{words[0]}"]
        method, path = words if kind in ("console", "registry") else (kind, *words)

        def send() -> Usage:
            site.last = site.request(method, path, body, is_registry=kind == "registry")
            return Usage()

        return send


read = partial(Entry, is_read=True)
read_all = partial(Entry, job=GROWTH, is_read=True)
change = Entry
change_all = partial(Entry, job=GROWTH)

Step = Entry | Callable[[Site], object]
"""An entry, or a function that prepares the following ones and is not measured."""


def interfaces(directory: Path) -> set[str]:
    """Return the name of every command, admin route, console call and registry route."""
    registry = {f"registry {method} /{'/'.join(path)}" for path, methods in _ROUTES.items() for method in methods}
    registry |= {f"registry GET /{path}" for path in _CONSTANTS}
    return {*_commands("automq", automq), *admin_routes(directory), *console_calls(*SCHEMA_CALLS), *registry}


def _commands(name: str, command: click.Command) -> Iterator[str]:
    if not isinstance(command, click.Group):
        yield name
        return
    for each in command.list_commands(context := click.Context(command)):
        if (child := command.get_command(context, each)) is not None:
            yield from _commands(f"{name} {each}", loaded(child))


def _command_of(words: list[str]) -> tuple[str, click.Command]:
    """Return the name and the definition of the command that a command line runs."""
    names = ["automq"]
    found: click.Command | None = automq
    while isinstance(found, click.Group):
        names.append(words[len(names) - 1])
        child = found.get_command(click.Context(found), names[-1])
        found = child and loaded(child)
    assert found is not None, f"there is no command {' '.join(names)}"
    return " ".join(names), found


def _addresses(words: list[str], site: Site) -> list[str]:
    """Return the options that point a command at the site."""
    options = {name for each in _command_of(words)[1].params for name in each.opts}
    found = [f"--bootstrap-server={site.broker.bootstrap}"] if "--bootstrap-server" in options else []
    if "--token-file" in options:
        found += [f"--admin={site.values['admin']}", f"--token-file={site.directory / 'token'}"]
    return found
