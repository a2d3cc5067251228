"""The LRU cache."""

from automq_broker.kernel.lru import LruCache


def test_get_protects_an_entry_from_eviction_and_peek_does_not() -> None:
    cache: LruCache[str, int] = LruCache(2)
    cache["a"] = 0
    cache["b"] = 1
    assert (cache.get("a"), cache.peek("b"), cache.get("c")) == (0, 1, None)
    cache["c"] = 2
    assert list(cache.items()) == [("a", 0), ("c", 2)]


def test_replaced_and_removed_entries_free_their_weight() -> None:
    cache: LruCache[str, bytes] = LruCache(4, len)
    cache["a"] = b"1234"
    cache.clear()
    cache["a"] = b"123"
    cache["a"] = b"1"
    cache["b"] = b"123"
    assert (cache.pop("b", None), cache.pop("b", None)) == (b"123", None)
    cache["c"] = b"123"
    assert list(cache.items()) == [("a", b"1"), ("c", b"123")]


def test_an_entry_above_the_limit_is_kept_alone() -> None:
    cache: LruCache[str, bytes] = LruCache(4, len)
    cache["a"] = b"1"
    cache["b"] = b"12345"
    assert len(cache) == 1
    assert "b" in cache
    cache["c"] = b"1"
    assert list(cache) == ["c"]


def test_a_limit_of_zero_keeps_only_the_newest_entry() -> None:
    cache: LruCache[str, bytes] = LruCache(0, len)
    cache.update(a=b"1", b=b"2")
    assert list(cache) == ["b"]
