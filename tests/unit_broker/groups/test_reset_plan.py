"""The effect of an offset reset in one partition."""

import pytest
from automq_broker.groups.reset_plan import BEYOND_END_MAX, Log, after_gap, clamp_warning, move, nearest_offset
from automq_broker.kernel.errors import Refused

NOW_MS = 1_777_636_800_000
GAP_END = 10**10
PLAIN = Log(0, start=10, end=48)
PASSED = Log(0, start=10, end=GAP_END + 5, gaps=((20, GAP_END),))
NOT_PASSED = PASSED._replace(end=20)


@pytest.mark.parametrize(
    ("log", "before", "after", "skipped", "repeated"),
    [
        (PLAIN, 44, 12, 0, 32),
        (PLAIN, 44, 48, 4, 0),
        (PLAIN, None, 48, 38, 0),
        (PLAIN, 2, 10, 0, 0),
        (PLAIN, 90, 40, 0, 8),
        (PASSED, 15, GAP_END + 5, 10, 0),
        (PASSED, GAP_END + 1, 10, 0, 11),
        (NOT_PASSED, 18, GAP_END, 2, 0),
    ],
)
def test_a_move_counts_only_offsets_of_the_log_outside_gaps(log, before, after, skipped, repeated):
    assert move(log, before, after) == (0, before, after, skipped, repeated)


@pytest.mark.parametrize(("number", "offset"), [(9, 10), (10, 10), (48, 48), (49, 48), (48 + BEYOND_END_MAX, 48)])
def test_exactly_the_replaced_numbers_get_a_warning(number, offset):
    assert nearest_offset(PLAIN, number, NOW_MS) == offset
    assert (clamp_warning(PLAIN, number) is None) == (number == offset)


@pytest.mark.parametrize(
    ("log", "number", "reason"),
    [
        (PLAIN, 49 + BEYOND_END_MAX, "far beyond the end of partition 0, which is 48$"),
        (PLAIN, NOW_MS, "far beyond .* 2026-05-01T12:00:00.000Z"),
        (PASSED, NOW_MS // 1000, "in an offset gap .* 2026-05-01T12:00:00.000Z"),
    ],
)
def test_a_number_that_is_no_offset_is_refused(log, number, reason):
    with pytest.raises(Refused, match=reason):
        nearest_offset(log, number, NOW_MS)


def test_the_offset_of_a_lost_record_or_of_a_large_log_is_taken():
    assert nearest_offset(PASSED, 5_000_000, NOW_MS) == 5_000_000
    assert nearest_offset(PASSED._replace(gaps=()), NOW_MS // 1000, NOW_MS) == NOW_MS // 1000


def test_only_a_group_before_the_end_of_a_gap_moves_past_it():
    assert [after_gap(NOT_PASSED, each) for each in (None, 20, 25, GAP_END)] == [GAP_END, GAP_END, GAP_END, None]
    assert after_gap(PASSED._replace(start=GAP_END + 1), 15) is None
    assert after_gap(PLAIN, 15) is None
