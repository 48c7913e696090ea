"""Watch the plan of `tessera up`, earlier plans with unfinished tasks, and those that `--apply` adds."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec import structs

from tessera.cli.workers.key_offer import KeyOffer
from tessera.cli.workers.plan_files import PlanFile
from tessera.cli.workers.plan_watch import KEY, _PlanWatch
from tessera.core.errors import RateLimited, Unavailable
from tessera.core.text.safe_text import visible
from tessera.landing.lifecycle.tasks import tasks_in
from tessera.library import Tessera
from tessera.plans import identity, importer
from tessera.repository.config import TeamConfig
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.team.supervisor import plan_record
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.report import Run
from tessera.team.supervisor.target_check import Target

REST_FACTOR: Final = 4  # a long plan, which each landing may tick, takes at most a fifth of the time


class WatchedPlans:
    """The implementation of `up.Plans`."""

    def __init__(
        self,
        settings: TeamConfig,
        repository: Repository,
        store: Tessera,
        advice: Advice,
        say: Callable[[str], object],
    ) -> None:
        target = Target(repository.checkout, repository.target, repository.landing.push)
        self._queue = settings.queues[0]
        self._repository = repository
        self._store = store
        self._say = say
        self._offer = KeyOffer(KEY)
        self._new_watch = partial(_PlanWatch, settings, store, target, advice, say, self._offer)
        self._watches: dict[str, _PlanWatch] = {}  # by path
        self._known: dict[str, plan_record.StoredPlan] = {}
        self._given = ""
        self._poll_at_us = 0

    def start(self, given: PlanFile | None, url: str) -> None:
        """Choose the plans to watch, once the `given` one has been stored in the store at `url`."""
        with plan_record.updating(self._repository.checkout) as record:
            record.store = plan_record.store_id(url)
            record.edits.clear()  # the first poll finds those that still matter
        self._known = record.plans
        if given:
            self._given = given.version.path
            self._watch(given.version)
        unwatched = []
        for file in self._unfinished_files():
            paths = (path for path in (*self._watches, *record.plans) if importer.includes(Path(path), file))
            path = next(paths, None)
            if path is None:  # the flags with which it was read are unknown
                unwatched.append(file)
            elif path not in self._watches:
                self._watch(record.plans[path])
        if unwatched:
            more = f" and {len(unwatched) - 1:,} more" if unwatched[1:] else ""
            self._say(
                visible(f"warning: edits of {unwatched[0]}{more} are noticed only if you pass it to `up`")
            )

    def poll(self) -> None:
        """Handle a key press, and report new edits."""
        runtime = self._repository.runtime
        self._offer.poll()
        started_us = runtime.elapsed_us()
        if started_us >= self._poll_at_us:
            self._compare(is_last=False)
            now_us = runtime.elapsed_us()
            self._poll_at_us = now_us + REST_FACTOR * (now_us - started_us)

    def close(self) -> None:
        """Withdraw the offer of a key."""
        self._offer.close()

    def finish(self) -> None:
        """Report last edits, which no poll has seen."""
        with suppress(Unavailable, RateLimited, GitError):
            self._compare(is_last=True)

    def updated(self, run: Run) -> Run:
        """Return `run` with what the applied edits of its own plan have changed about it."""
        watch = self._watches.get(self._given)
        if watch is None or (new := watch.applied) is None:
            return run
        listed = run.listed | new.listed
        return structs.replace(run, listed=listed, unstored=new.unstored, is_incomplete=new.is_incomplete)

    def _compare(self, *, is_last: bool) -> None:
        plans = plan_record.read(self._repository.root).plans
        for path, plan in plans.items():
            if path not in self._watches and plan != self._known.get(path):
                self._watch(plan)
        for path, watch in self._watches.items():
            watch.poll(plans.get(path), is_last=is_last)

    def _watch(self, plan: plan_record.StoredPlan) -> None:
        if os.path.isfile(plan.path) or os.path.isdir(plan.path):  # a pipe cannot be read again
            self._watches[plan.path] = self._new_watch(plan)

    def _unfinished_files(self) -> list[Path]:
        files = {
            identity.file_of(task.brief, self._repository.root)
            for state in ("ready", "waiting", "leased")
            for task in tasks_in(self._store, self._queue, state)
        }
        return sorted(file.resolve() for file in files if file and os.path.isfile(file))
