"""Import the review code lazily, when a branch first needs a review."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from tessera.features.user_tasks.calls import Change, call_in
from tessera.features.user_tasks.reviews.verdicts import review_in

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.library import Tessera
    from tessera.swarm.config import Review
    from tessera.swarm.landing.candidate import Candidate
    from tessera.swarm.landing.destinations import Destination
    from tessera.swarm.landing.pipeline import Stage
    from tessera.swarm.lifecycle.outcomes import Outcome
    from tessera.swarm.spec import WorkerSpec
    from tessera.swarm.workspace.workspaces import Workspaces

_OF_BLOCK: Final = ("program", "command", "model", "account", "task_usd", "task_tokens")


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
    loaded: dict[Review, Stage] = {}
    loading = threading.Lock()

    def stage(candidate: Candidate) -> Outcome | None:
        settings = _settings(spec, call_in(candidate.task.brief).change)
        if not (settings.person or settings.agent or review_in(candidate.context.handover.checkpoint)):
            return None
        with loading:
            if settings not in loaded:
                from tessera.swarm.review.stage import ReviewStage

                own = replace(spec, review=settings)
                loaded[settings] = ReviewStage(own, store, workspaces, destination, say, runtime)
        return loaded[settings](candidate)

    return stage


def _settings(spec: WorkerSpec, change: Change | None) -> Review:
    """Return `[review]`, with what a lead has added for its change. A lead can take nothing away."""
    if change is None:
        return spec.review
    block = None if spec.review.agent else spec.reviewers.get(change.lander)
    chosen = {name: getattr(block, name) for name in _OF_BLOCK} if block else {}
    return replace(spec.review, person=spec.review.person or change.needs_approval, **chosen)
