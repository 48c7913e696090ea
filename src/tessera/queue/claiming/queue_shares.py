"""Choose which queue each task comes from when a worker claims from several queues.

The choice is random, in proportion to the queues' weights. Round-robin would need a shared counter, and
concurrent claims would contend for it.

Why: docs/decisions/leases-and-claims.md#batches
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def deal(weights: Sequence[int], available: Sequence[int], draws: Iterable[float]) -> list[int]:
    """Choose which queue to take each task from, and return the indexes of the chosen queues.

    `draws` holds one random number in [0, 1) per task. A queue's chance is proportional to its weight. Empty
    queues are skipped, and the result is shorter than `draws` if all queues run out of tasks.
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
