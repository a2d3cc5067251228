"""`automq link` reads rates, durations and times as people write them, and names what it cannot read."""

import click
import pytest
from automq_broker.commands.link import values


@pytest.mark.parametrize(
    ("parse", "text", "expected"),
    [
        (values.rate, "100MB", 100_000_000),
        (values.rate, "1.5 GiB/s", 3 << 29),
        (values.rate, "64Mi", 64 << 20),
        (values.rate, "4096", 4096),
        (values.seconds, "90", 90),
        (values.seconds, "5m", 300),
        (values.start_time, "earliest", None),
        (values.start_time, "1970-01-02T00:00Z", 86_400_000),
        (values.start_time, "1970-01-01T02:00:01+02:00", 1000),
    ],
)
def test_a_value_is_read(parse, text, expected):
    assert parse(None, None, text) == expected


@pytest.mark.parametrize(
    ("parse", "text"),
    [
        (values.rate, "fast"),
        (values.rate, "-1"),
        (values.seconds, "0s"),
        (values.seconds, "2h"),
        (values.start_time, "today"),
        (values.start_time, "1970-01-02"),
    ],
)
def test_an_invalid_value_is_named(parse, text):
    with pytest.raises(click.BadParameter, match=text):
        parse(None, None, text)
