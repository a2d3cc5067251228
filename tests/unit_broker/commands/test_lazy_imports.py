"""Commands import only what they use, and the lists of commands that are not imported yet are right."""

import ast
import importlib
import pkgutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import click
import pytest
from automq_broker import cli, commands
from automq_broker.contract import admin
from automq_broker.contract.lazy_command import loaded
from automq_operator.commands import commands as operators_commands

_WITH_MODULES = "import sys; from automq_broker import cli; cli.run(sys.argv[1:]); print(*sys.modules)"
_SLOW = {"pydantic", "rich", "asyncio", "confluent_kafka", "automq_broker.settings", "automq_operator.commands.up"}


def _output(words: str, directory: Path) -> set[str]:
    """Return the words that a command line prints, and the modules that it has imported."""
    line = [sys.executable, "-c", _WITH_MODULES, *words.split()]
    done = subprocess.run(line, cwd=directory, capture_output=True, text=True, check=True)
    return set(done.stdout.split())


@pytest.mark.parametrize("words", ["--help", "topics", "topic --help", "cluster --help", "group --help"])
def test_help_and_suggestions_import_no_slow_library(words: str, tmp_path: Path) -> None:
    assert not _output(words, tmp_path) & _SLOW


@pytest.mark.parametrize("words", ["topic list", "group list", "consume t", "produce t"])
def test_client_commands_import_neither_models_nor_settings(words: str, tmp_path: Path) -> None:
    (tmp_path / "client.properties").write_text("security.protocol=none-such\n")  # fails before it connects
    imported = _output(f"{words} --command-config client.properties", tmp_path)
    assert imported & _SLOW <= {"confluent_kafka", "asyncio"}
    assert "confluent_kafka.admin" in imported


def test_cluster_status_imports_only_its_own_models(tmp_path: Path) -> None:
    imported = _output("cluster status --admin no-url", tmp_path)
    assert "automq_broker.contract.admin.views" in imported
    assert not imported & {"automq_broker.contract.admin.calls", "rich"}


def test_the_admin_contract_exports_the_objects_that_type_checkers_see() -> None:
    for node in ast.walk(ast.parse(Path(admin.__file__).read_text())):
        if isinstance(node, ast.ImportFrom) and node.module and node.module.startswith(admin.__name__):
            for each in node.names:
                assert getattr(admin, each.name) is getattr(importlib.import_module(node.module), each.name)


@pytest.mark.parametrize(
    ("typed", "offered"), [("automq c", "cluster"), ("automq topic re", "rewind"), ("automq topic rewind --y", "--yes")]
)
def test_the_shell_completes_commands_and_their_options(
    typed: str, offered: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("_AUTOMQ_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", typed)
    monkeypatch.setenv("COMP_CWORD", str(typed.count(" ")))
    assert cli.run([]) == cli.OK
    assert f"plain,{offered}" in capsys.readouterr().out.split()


def _with_subcommands(listed: Iterable[click.Command]) -> Iterator[click.Command]:
    for each in listed:
        yield each
        if isinstance(group := loaded(each), click.Group):
            yield from _with_subcommands(group.commands.values())


def test_a_listed_summary_is_the_first_sentence_of_the_commands_help() -> None:
    for each in _with_subcommands([*cli.commands(), *operators_commands()]):
        assert each.get_short_help_str(sys.maxsize) == loaded(each).get_short_help_str(sys.maxsize)


def test_every_module_with_a_command_is_listed() -> None:
    names = [each.name for each in pkgutil.iter_modules(commands.__path__)]
    found = [name for name in names if hasattr(importlib.import_module(f"{commands.__name__}.{name}"), "command")]
    assert {name.replace("_", "-") for name in found} == commands.SUMMARIES.keys()
