"""The colours of the queues, workers and models in charts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

_COLOURS: Final = tuple(f"series-{number}" for number in range(1, 13))
_NAMES_MAX: Final = 1_000  # per dimension


class Palette:
    """Remembers the colour of each queue, worker and model, so that it is the same in every chart."""

    def __init__(self) -> None:
        self._known: dict[str, dict[str, str]] = {}

    def colours(self, dimension: str, names: Sequence[str]) -> dict[str, str]:
        """Return the colour of each series name in one chart. `dimension` is "queue", "worker" or "model".

        A name keeps the colour that it had in earlier charts, unless another name in this chart has that
        colour too.
        """
        known = self._known.setdefault(dimension, {})
        chosen: dict[str, str] = {}
        for name in sorted(names, key=lambda name: name not in known):
            if name not in known or known[name] in chosen.values():
                uses = Counter(known.values())
                taken = {*chosen.values(), *(known.get(other) for other in names)}
                known[name] = min(_COLOURS, key=lambda colour: (colour in taken, uses[colour]))
            chosen[name] = known[name]
        if len(known) > _NAMES_MAX:
            self._known[dimension] = dict(chosen)
        return chosen
