"""Divide tests into shards, of which a slow machine runs only one. Every shard has the guarantees' tests."""

from __future__ import annotations

import re
import zlib
from collections.abc import Sequence
from pathlib import Path

_SHARD = re.compile(r"([1-9]\d*)/([1-9]\d*)")


def parse(shard: str) -> tuple[int, int]:
    """Return the number and the count in a text such as "2/3". Raise `ValueError` for any other."""
    match = _SHARD.fullmatch(shard)
    if match is None or int(match[1]) > int(match[2]):
        raise ValueError(f"{shard!r} is not a shard: write its number and their count, as in 2/3")
    return int(match[1]), int(match[2])


def select(tests: Sequence[str], shard: str, root: Path) -> set[str]:
    """Return the ids among `tests` that a shard runs. The first is always one, so that no group is empty."""
    number, count = parse(shard)
    guarantees = _guarantee_tests(root)
    selected = set(tests[:1])
    for test in tests:
        is_guarantee = test.partition("[")[0] in guarantees
        if is_guarantee or zlib.crc32(test.encode()) % count == number - 1:
            selected.add(test)
    return selected


def _guarantee_tests(root: Path) -> set[str]:
    tables = (root / "tests/README.md").read_text(encoding="utf-8").partition("\n## Guarantees\n")[2]
    return {f"tests/{name}" for name in re.findall(r"`(\S+::\S+)`", tables)}
