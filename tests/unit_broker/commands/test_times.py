"""A time means one thing in every command."""

import time

import click
import pytest
from automq_broker import cli
from automq_broker.commands.common.times import past_ms
from automq_broker.kernel import times
from unit_broker.commands.options_support import options_below

NOW_MS = 1_777_636_800_000
"""2026-05-01T12:00:00Z"""


@pytest.mark.parametrize(
    ("text", "age_ms"),
    [
        ("2h", 7_200_000),
        (" 30 m ago", 1_800_000),
        ("PT5M", 300_000),
        ("P1DT2H0M3S", 93_603_000),
        ("2026-05-01T12:00:00Z", 0),
        ("2026-05-01T03:59:59.999-08:00", 1),
        ("1969-01-01T00:00:00Z", NOW_MS),
        ("999999d", NOW_MS),
    ],
)
def test_a_time_is_read_and_its_text_reads_the_same(text, age_ms):
    assert times.parse(text, NOW_MS) == NOW_MS - age_ms
    assert times.parse(times.utc_text(NOW_MS - age_ms), NOW_MS) == NOW_MS - age_ms


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("2026-05-01T10:00:00.000", "no time zone; write 2026-05-01T10:00:00Z"),
        ("2026-04-01", "no time zone"),
        ("2026-05-01T12:00:01Z", "in the future"),
        ("1777636800", "give the time 2026-05-01T12:00:00.000Z"),
        ("1777636800000", "give the time 2026-05-01T12:00:00.000Z"),
        ("@1777636800", "give the time 2026-05-01T12:00:00.000Z"),
        ("P1M", "is not a time"),
        ("PT", "is not a time"),
        ("today", "is not a time"),
    ],
)
def test_a_text_that_needs_a_guess_is_refused(text, reason):
    with pytest.raises(ValueError, match=reason):
        times.parse(text, NOW_MS)


def test_an_option_prints_its_time_in_utc(capsys, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: NOW_MS / 1000)
    assert past_ms("1h") == past_ms("2026-05-01T11:00:00Z")
    assert capsys.readouterr() == ("", "The time '1h' is 2026-05-01T11:00:00.000Z.\n")


def test_every_option_that_takes_a_time_refuses_one_without_a_zone():
    options = [each for each in options_below(cli.automq) if each.metavar in ("TIME", "WHERE")]
    assert len(options) >= 6
    for option in options:
        with pytest.raises(click.BadParameter, match="no time zone"):
            option.process_value(click.Context(cli.automq), "2026-05-01T10:00:00")


@pytest.mark.parametrize("shift", ["-3", "+10"])
def test_a_reset_refuses_a_shift_as_an_offset_and_not_as_a_time(shift):
    (option,) = (each for each in options_below(cli.automq) if each.metavar == "WHERE")
    with pytest.raises(click.BadParameter, match="is not an offset"):
        option.process_value(click.Context(cli.automq), shift)
