"""Distribute a claim over several queues by weight. The caller supplies the random numbers.

Why: docs/decisions/leases-and-claims.md#batches
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def deal(weights: Sequence[int], available: Sequence[int], draws: Iterable[float]) -> list[int]:
    """Choose the queue that supplies each task of a claim, and return the queue indexes.

    Each random number in `draws` is in [0, 1) and chooses one queue, with a probability proportional to the
    queue's weight. Queues with no tasks left are never chosen. Stop early if all queues are empty.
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
