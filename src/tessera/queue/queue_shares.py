"""Distribute a claim over several queues by weight. The caller supplies the random numbers.

Why: docs/decisions/leases-and-claims.md#batches
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def deal(weights: Sequence[int], available: Sequence[int], draws: Iterable[float]) -> list[int]:
    """Choose a queue index for each random draw in [0, 1), until all queues are empty.

    Only queues with tasks left are chosen, in proportion to their weights.
    """
    remaining = list(available)
    order: list[int] = []
    for draw in draws:
        nonempty = [index for index, number in enumerate(remaining) if number]
        if not nonempty:
            break
        point = draw * sum(weights[index] for index in nonempty)
        for chosen in nonempty:
            point -= weights[chosen]
            if point < 0:
                break
        remaining[chosen] -= 1
        order.append(chosen)
    return order
