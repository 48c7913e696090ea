"""Recognize a dependency whose work has landed, but was then dropped from the target branch.

After a reset or a force-push, the target's history cannot tell such work from work that has yet to land, so
a dependent task would bring it back. The outcome of the dependency's landing tells the two apart.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.features.queue.models import TaskView
from tessera.library import Tessera
from tessera.swarm.git import provenance
from tessera.swarm.git.checkout import HEADS
from tessera.swarm.git.command import Git
from tessera.swarm.git.repository import Repository
from tessera.swarm.lifecycle import resolution
from tessera.swarm.lifecycle import tasks as landing_tasks
from tessera.swarm.lifecycle.outcomes import Landed
from tessera.swarm.lifecycle.resolution import Dependency
from tessera.swarm.lifecycle.work import Work, stored_output, work_in


def included_in(store: Tessera, repository: Repository, task: TaskView, work: Work, tip: str) -> list[str]:
    """Return the dropped branches that would return to the target's `tip` with the `work` of `task`.

    A branch is omitted if `tip` still has its version of each file, as after a reworded commit.
    """
    git = repository.clone.git
    absent = {commit for commit in work.includes if not provenance.landed_as(git, commit, tip, *work.bases)}
    branches = []
    for dependency, parts in _sources(store, task, work) if absent else ():
        landed = dependency.landed
        if _is_gone(repository, landed, tip) if landed else dependency.has_expired:
            branches += [part.branch for part in parts if part.commit in absent and _differs(git, part, tip)]
    return sorted(set(branches))


def _sources(store: Tessera, task: TaskView, work: Work) -> Iterator[tuple[Dependency, list[Work]]]:
    """Yield each direct or indirect dependency or subtask of `task`, with its branches in `work`."""
    todo, seen = landing_tasks.lineage_of(store, task), set[str]()
    while todo:
        dependent = todo.pop()
        for task_id in {*dependent.depends_on, *dependent.children} - seen:
            seen.add(task_id)
            with suppress(Forbidden, NotFound, ScopeDenied):
                if (dependency := resolution.resolve(store, task_id)) and dependency.task:
                    rounds = landing_tasks.lineage_of(store, dependency.task)
                    works = (work_in(stored_output(store, each.task_id)) for each in rounds)
                    parts = [part for part in works if part and part.commit in work.includes]
                    if parts or resolution.is_join(dependency):
                        todo += rounds
                        yield dependency, parts


def _is_gone(repository: Repository, landed: Landed, tip: str) -> bool:
    """Return True if a landed commit is neither in `tip` nor in another branch in which it landed."""
    is_elsewhere = landed.into != repository.target and repository.checkout.git.is_ancestor(
        landed.landed, HEADS + landed.into
    )
    return not is_elsewhere and not repository.clone.git.is_ancestor(landed.landed, tip)


def _differs(git: Git, work: Work, tip: str) -> bool:
    """Return True if a file that `work` changed has other content in `tip`."""
    changed = git.changed_files(work.base or tip, work.commit)
    return not set(changed).isdisjoint(git.changed_files(tip, work.commit))
