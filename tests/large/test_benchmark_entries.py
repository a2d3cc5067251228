"""The benchmark row `interfaces` stays complete."""

from bench.interfaces.entries import NOT_MEASURED, PARTS
from bench.interfaces.entry import Entry, interfaces


def test_every_command_and_route_has_either_an_entry_or_a_reason(tmp_path):
    entries = [step for steps in PARTS.values() for step in steps if isinstance(step, Entry)]
    covered = {name for entry in entries for name in entry.covered()}
    assert sorted(covered & NOT_MEASURED.keys()) == []
    assert sorted(interfaces(tmp_path) ^ {*covered, *NOT_MEASURED}) == []
