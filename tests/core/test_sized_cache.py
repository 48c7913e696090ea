"""`SizedCache` stays within its limit."""

from tessera.core.sized_cache import ENTRY_BYTES, SizedCache


def test_it_drops_the_least_recently_used_value_and_ignores_one_that_is_too_large() -> None:
    cache = SizedCache[str](2 * ENTRY_BYTES + 2)
    for key in "abac":
        cache.put(key, cache.get(key) or key, 1)
    cache.put("d", "d", 2 * ENTRY_BYTES)

    assert [cache.get(key) for key in "abcd"] == ["a", None, "c", None]
