"""Choose who reviews each change, and give those reviewer agents to the review stage.

A `Candidate` is a branch that waits to be merged. A `block` is an `[[agents]]` table of `swarm.toml`. A
change's assignment may name a reviewer, or turn the review off.

Why: docs/decisions/team.md#a-lead-starts-the-teams-agents
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from tessera.changes.assignments import Merge
from tessera.changes.reviews.verdicts import review_in
from tessera.changes.stored import Checkpoint
from tessera.core.documents import lenient
from tessera.landing.lifecycle import checkpoint
from tessera.landing.review import unchecked
from tessera.repository.config import Agents
from tessera.team.agents.launching.logins import login_of

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.landing.lifecycle.outcomes import Outcome
    from tessera.landing.merging.candidate import Candidate
    from tessera.landing.merging.destinations import Destination
    from tessera.landing.merging.pipeline import Stage
    from tessera.landing.review.stage import Check
    from tessera.library import Tessera
    from tessera.repository.config import Review
    from tessera.repository.worker_spec import WorkerSpec
    from tessera.repository.workspace.workspaces import Workspaces

_REVIEWER_FIELDS: Final = ("program", "command", "model", "effort", "account", "task_usd", "task_tokens")


def review_stage(
    spec: WorkerSpec,
    store: Tessera,
    workspaces: Workspaces,
    destination: Destination,
    say: Callable[[str], object],
    runtime: Runtime,
    check: Check,
) -> Stage:
    """Return the pre-merge step that enforces `[review]`, a change's assignment and the default reviews.

    A review that has already begun is enforced even if this worker has no such section. Otherwise a worker
    with different settings could merge a commit that a person has rejected.
    """
    lacks_check = unchecked.is_missing(spec.landing, spec.forge)
    loaded: dict[tuple[Review, tuple[Agents, ...]], Stage] = {}
    loading = threading.Lock()

    def stage(candidate: Candidate) -> Outcome | None:
        merge = candidate.change.assignment.merge
        settings = replace(spec.review, person=spec.review.person or merge.needs_approval)
        blocks = _reviewers(spec, candidate, merge)
        if not blocks:
            checkpoint.save(candidate.context, "why_unreviewed", _why_unreviewed(spec, merge))
        has_begun = candidate.checked or review_in(candidate.context.handover.checkpoint)
        if not (settings.person or blocks or lacks_check or has_begun):
            return None
        with loading:
            if (settings, blocks) not in loaded:
                from tessera.landing.review.stage import ReviewStage
                from tessera.team.agents.reviewer import AgentReviewer

                review_spec = replace(spec, review=settings)
                reviewers = [
                    AgentReviewer(block, review_spec, store, workspaces, say, runtime) for block in blocks
                ]
                loaded[settings, blocks] = ReviewStage(
                    review_spec, reviewers, workspaces, destination, say, runtime, check
                )
        return loaded[settings, blocks](candidate)

    return stage


def default_reviewers(
    blocks: Iterable[Agents], author: Checkpoint, environ: Mapping[str, str]
) -> list[Agents]:
    """Return one block for each program that may review the work of `author`, in the order of preference.

    Other programs that are logged in come first, and the author's program last. A command cannot review,
    because it is written for another prompt.
    """
    programs = [block for block in blocks if block.program]
    others = _logged_in((block for block in programs if block.executable != author.program), environ)
    same_program = [block for block in programs if block.executable == author.program]
    same_program.sort(key=lambda block: block.model != author.model)
    return [*others, *same_program[:1]] or programs[:1]


def describe_default_review(blocks: Iterable[Agents], environ: Mapping[str, str]) -> str:
    """Return one line on who reviews the changes of `blocks`."""
    programs = [block for block in blocks if block.program]
    if not programs:
        return "by no agent, because only commands are set up"
    names = [block.executable for block in _logged_in(programs, environ)]
    if len(names) > 1:
        return f"every change, by a program other than its author ({' or '.join(names)})"
    return f"every change, by {names[0] if names else 'its own program'} in a fresh conversation"


def _reviewers(spec: WorkerSpec, candidate: Candidate, merge: Merge) -> tuple[Agents, ...]:
    """Return the agents that may review, in the order of preference. Nothing replaces that of `[review]`."""
    if spec.review.agent:
        return (spec.review.agent,)
    # An assignment names a reviewer by the address of a merge worker (lander) that belongs to it.
    if merge.lander in spec.reviewers and not merge.has_default_review:
        blocks = [spec.reviewers[merge.lander]]
    elif spec.review.by_default and merge.has_default_review:
        author = lenient.convert(candidate.rounds[-1].agent, Checkpoint) or Checkpoint()
        blocks = default_reviewers(spec.reviewers.values(), author, os.environ)
    else:
        blocks = []
    return tuple(Agents(**{name: getattr(block, name) for name in _REVIEWER_FIELDS}) for block in blocks)


def _why_unreviewed(spec: WorkerSpec, merge: Merge) -> str:
    if not merge.has_default_review:
        return "It was delegated without a review."
    if not spec.review.by_default:
        return "swarm.toml turns the default review off."
    return "The team has only commands, and so no reviewer."


def _logged_in(blocks: Iterable[Agents], environ: Mapping[str, str]) -> list[Agents]:
    """Return a block of each program that may be logged in. Those that certainly are come first."""
    kinds = {block: login_of(block.executable, environ, block.model).kind for block in blocks}
    first: dict[str, Agents] = {}
    for block in sorted(kinds, key=lambda block: kinds[block] == "other"):
        if kinds[block] != "none":
            first.setdefault(block.executable, block)
    return list(first.values())
