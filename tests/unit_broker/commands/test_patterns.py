"""A pattern of topics or groups means one thing in every command."""

import re

import click
import pytest
from automq_broker import cli
from automq_broker.commands.common.patterns import patterns_of
from automq_broker.commands.link.client import topic_selection
from unit_broker.commands.options_support import options_below


def test_commas_separate_patterns():
    assert patterns_of([r"logs,audit-.* , .*[-.]tmp", "t{1,2},u"]) == ("logs", "audit-.*", ".*[-.]tmp", "t{1,2}", "u")


@pytest.mark.parametrize(
    "pattern",
    [".*", "a.*|b.*", "v[0-9]*", r"v\d*", "t{2,}", r"a\,b", "a[,;]b", "[],]", "[[:alpha:],]", "(a,b)", r"\Qa,b\E"],
)
def test_a_regular_expression_stays_as_it_is(pattern):
    assert patterns_of([pattern]) == (pattern,)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("*", "write '.*' for '*'"),
        ("logs,audit-*", "write 'audit-.*' for 'audit-*'"),
        ("*-dlq|tmp*", "write '.*-dlq|tmp.*'"),
        ("", "is empty"),
        (",", "is empty"),
    ],
)
def test_a_wildcard_or_an_empty_pattern_is_refused(text, reason):
    with pytest.raises(click.BadParameter, match=re.escape(reason)):
        patterns_of([text])


def test_every_option_that_takes_a_pattern_reads_a_list():
    options = [each for each in options_below(cli.automq) if "REGEX" in (each.metavar or "")]
    assert len(options) >= 10
    for option in options:
        assert option.process_value(click.Context(cli.automq), ["a, b"]) == ("a", "b")


def test_a_link_command_selects_the_topics_of_each_pattern():
    selection = {}

    @click.command()
    @topic_selection
    def command(**options):
        selection.update(options["selection"])

    command.main(["--pattern", "a, b.*"], standalone_mode=False)
    assert [name for name in ("a", "ab", "bc", "c") if re.fullmatch(selection["pattern"], name)] == ["a", "bc"]
