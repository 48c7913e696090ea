"""Import the review code lazily, when a branch first needs a review."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from tessera.features.user_tasks.reviews.verdicts import review_in

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.library import Tessera
    from tessera.swarm.landing.candidate import Candidate
    from tessera.swarm.landing.destinations import Destination
    from tessera.swarm.landing.pipeline import Stage
    from tessera.swarm.lifecycle.outcomes import Outcome
    from tessera.swarm.spec import WorkerSpec
    from tessera.swarm.workspace.workspaces import Workspaces


def review_stage(
    spec: WorkerSpec,
    store: Tessera,
    workspaces: Workspaces,
    destination: Destination,
    say: Callable[[str], object],
    runtime: Runtime,
) -> Stage:
    """Return the pre-merge step that enforces the `[review]` section of `swarm.toml`.

    A review that has already begun is enforced even if this worker has no such section. Otherwise a worker
    with different settings could merge a commit that a person has rejected.
    """
    loaded: list[Stage] = []
    loading = threading.Lock()

    def stage(candidate: Candidate) -> Outcome | None:
        if not (spec.review.person or spec.review.agent or review_in(candidate.context.handover.checkpoint)):
            return None
        with loading:
            if not loaded:
                from tessera.swarm.review.stage import ReviewStage

                loaded.append(ReviewStage(spec, store, workspaces, destination, say, runtime))
        return loaded[0](candidate)

    return stage
