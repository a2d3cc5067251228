"""Names that clients chose stay text in a terminal, and one argument in a shell."""

import json
import subprocess

import click
import pytest
from automq_broker.commands.common.output import echo, print_json, print_table
from automq_broker.contract.terminal import printable, shell_command

NAMES = [
    "billing; echo $HOME",
    "it's `echo x` $(echo y)",
    "audit\x1b[31mab\x9b0m",
    "one\ntwo\r'three'",
    "right\u202eto left",
    "--execute",
    "-",
    "",
    "*",
    "back\\slash",
    "[bold]заказы[/] :smile:",
]


@click.command()
@click.argument("names", nargs=-1)
@click.option("--topic")
@click.option("--execute", is_flag=True)
def parse(**given):
    return given


@pytest.mark.parametrize("name", NAMES)
def test_a_printed_command_gives_the_program_exactly_the_name(name):
    command = shell_command(r"printf '%s\0'", "old", name, options=["--topic", name])
    assert command.isprintable()
    assert "`" not in command
    words = subprocess.run(["bash", "-c", command], capture_output=True, check=True).stdout.decode().split("\0")[:-1]
    assert parse.main(words, standalone_mode=False) == {"names": ("old", name), "topic": name, "execute": False}


def test_a_name_with_nul_is_not_cut_to_another_name():
    command = shell_command("printf %s", "billing\0x")
    assert subprocess.run(["bash", "-c", command], capture_output=True, check=True).stdout == rb"billing\x00x"


def test_ordinary_names_are_unchanged():
    assert shell_command("automq link move-group", "old", "billing.v2") == "automq link move-group old billing.v2"
    assert printable("заказы 注文") == "заказы 注文"


@pytest.mark.parametrize("name", NAMES)
def test_a_name_adds_no_line_and_no_control_character_to_the_output(name, capsys):
    echo(f"Group {name}", "next")
    assert capsys.readouterr().out == f"Group {printable(name)}\nnext\n"
    print_table(f"of {name}", ("group", "the state of the group, or a reason"), [(name, "Stable")])
    lines = capsys.readouterr().out.rstrip().split("\n")
    assert len(lines) == 4
    assert all(map(str.isprintable, lines))
    assert printable(name) in lines[-1]
    print_json({name: name}, is_line=True)
    document = capsys.readouterr().out.removesuffix("\n")
    assert document.isprintable()
    assert json.loads(document) == {name: name}


def test_a_long_table_looks_like_a_short_one(capsys):
    rows = [("表\x1b[2J", 1, None), ("b", 22222, "[red]")]

    def printed(repeats):
        print_table("Title", ("name", "count ", "note"), rows * repeats)
        return [line.rstrip() for line in capsys.readouterr().out.splitlines()]

    short, long = printed(1), printed(500)
    assert long == [*short[:3], *short[3:5] * 500, ""]
