"""Tests the plan for listing the WALs in a bucket."""

from automq_broker.objects.keys import before_wal_segment, wal_claim_key, wal_segment_key
from automq_broker.objects.wal_listings import wal_listings
from hypothesis import given, settings
from hypothesis import strategies as st

NODE_IDS = st.integers(0, 12) | st.integers(995, 1005) | st.integers(0, 2**31 - 1)


@settings(max_examples=30)
@given(known=st.sets(NODE_IDS, max_size=6), unknown=st.sets(NODE_IDS, max_size=6))
def test_the_listings_have_each_object_once_and_cross_no_skipped_key(known, unknown):
    nodes = known | unknown | {each + step for each in known for step in (-1, 1) if each + step >= 0}
    skipped = {wal_segment_key(node, *place) for node in known for place in ((1, 9), (2, 4))}
    stored = {wal_segment_key(node, *place) for node in nodes for place in ((1, 9), (2, 4), (2, 5), (3, 0))}
    stored |= set(map(wal_claim_key, nodes))
    listings = wal_listings({node: before_wal_segment(node, 2, 5) for node in known})
    listed = [key for prefix, after in listings for key in stored if key.startswith(prefix) and key > after]
    assert sorted(listed) == sorted(stored - skipped)


def test_two_pools_need_about_one_listing_for_each_broker():
    assert len(wal_listings(dict.fromkeys([0, 1, 2, 1000, 1001, 1002], ""))) == 6
