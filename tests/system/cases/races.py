"""Helpers that run actions concurrently and repeat races."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from typing import Any

from tessera.core.errors import TesseraError

LONG = os.environ.get("TESSERA_LONG") == "1"


def rounds(short: int, long: int) -> range:
    """Return the rounds of a race: `long` with TESSERA_LONG=1, otherwise `short`."""
    return range(long if LONG else short)


def attempt(action: Callable[[], Any]) -> Any:
    """Return the action's result, or the error code if it raises `TesseraError`."""
    try:
        return action()
    except TesseraError as error:
        return error.code


def run_concurrently(actions: Sequence[Callable[[], Any]]) -> list[Any]:
    """Start each action in its own thread simultaneously, and return the results or error codes in order."""
    start = Barrier(len(actions))

    def run(action: Callable[[], Any]) -> Any:
        start.wait(timeout=120)
        return attempt(action)

    with ThreadPoolExecutor(len(actions)) as pool:
        return list(pool.map(run, actions))
