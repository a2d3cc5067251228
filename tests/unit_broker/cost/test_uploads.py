"""Tests of the estimate of uploads and requests. The benchmark rows `uploads_*` compare it with a real broker."""

import pytest
from automq_broker.cost.uploads import bucket_traffic

HOUR, WEEK = 3600, 7 * 86_400


def traffic(mb_per_s, partitions, retention_s=WEEK, **more):
    rates = {"partition_bytes_per_s": mb_per_s * 1e6 / partitions, "broker_bytes_per_s": mb_per_s * 1e6}
    return bucket_traffic(**rates, retention_s=retention_s, **more)


@pytest.mark.parametrize(("mb_per_s", "most"), [(1, 11), (10, 73), (50, 73), (100, 42), (200, 21)])
def test_a_broker_with_one_partition_too_many_sends_its_bytes_twice(mb_per_s, most):
    assert (traffic(mb_per_s, most).uploads, traffic(mb_per_s, most + 1).uploads) == (1, 2)


def test_replicated_partitions_are_uploaded_at_64_mib_so_a_broker_can_copy_only_twelve():
    assert [traffic(50, count, is_replicated=True).uploads for count in (12, 13)] == [1, 2]


@pytest.mark.parametrize(("retention_s", "segment_s", "uploads"), [(HOUR, HOUR, 1), (HOUR, WEEK, 2), (4 * HOUR, 60, 2)])
def test_records_are_not_merged_if_their_whole_segment_expires_soon(retention_s, segment_s, uploads):
    assert traffic(5, 500, retention_s, segment_s=segment_s).uploads == uploads


def test_expiring_records_are_merged_if_their_ranges_pile_up():
    assert traffic(100, 1000, HOUR, segment_s=600).uploads == 2


@pytest.mark.parametrize(("bytes_per_s", "uploads"), [(1000, 2), (200, 3), (50, 4), (0.001, 5)])
def test_a_quiet_partition_is_rewritten_until_it_can_be_copied_or_expires(bytes_per_s, uploads):
    assert traffic(bytes_per_s / 1000, 1000).uploads == uploads


def test_each_copied_range_is_a_put_and_each_rewritten_range_a_get():
    """A GB has 15 objects and 9.5 merged ones. 32 partitions have 159 ranges in 5 uploads, and 1000 have 2613 in 2.6."""
    copied, rewritten = traffic(50, 32), traffic(50, 1000)
    assert copied.puts_per_gb == pytest.approx(15 + 5 + 159 + 3 * 9.5, rel=0.01)
    assert copied.gets_per_gb == pytest.approx(15 + 3 * 9.5, rel=0.01)
    assert rewritten.puts_per_gb == pytest.approx(15 + 2.6 + 9.5, rel=0.01)
    assert rewritten.gets_per_gb == pytest.approx(15 + 2613, rel=0.01)


def test_the_reason_names_segments_if_they_outlast_a_short_retention():
    assert "up to 4.0 h, so lower segment.ms" in traffic(10, 100, HOUR).reason
    assert "segment" not in traffic(10, 100).reason
