"""Notice edits of the plan while `tessera up` runs, and apply them when the user asks.

An edit is never applied unasked: it may be half written, and a checkout or a landing changes the file too.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Final

from msgspec import structs

from tessera.cli.workers.key_offer import KeyOffer
from tessera.cli.workers.plan_files import PlanFile
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import visible
from tessera.library import Tessera
from tessera.swarm.config import Swarm
from tessera.swarm.git.command import GitError
from tessera.swarm.git.repository import Repository
from tessera.swarm.plans import difference, identity, reading
from tessera.swarm.supervisor import plan_record, validation
from tessera.swarm.supervisor.advice import LINES_MAX, Advice
from tessera.swarm.supervisor.plan_record import PlanEdit, StoredPlan
from tessera.swarm.supervisor.report import Run
from tessera.swarm.supervisor.target_check import Target

KEY: Final = "a"
REST_FACTOR: Final = 4  # a long plan, which each landing may tick, takes at most a fifth of the time


def start(
    given: PlanFile | None,
    swarm: Swarm,
    repository: Repository,
    store: Tessera,
    advice: Advice,
    say: Callable[[str], object],
) -> PlanWatch | None:
    """Watch the `given` plan, or else the last one if a plan's tasks are left. A pipe cannot be watched."""
    plan_record.set_edit(repository.checkout, None)  # the first poll finds it again, if it still matters
    plan = given.version if given else plan_record.stored(repository.root)
    if plan is None or not (os.path.isfile(plan.path) or os.path.isdir(plan.path)):
        return None
    unfinished = (
        store.find_tasks(queue=swarm.queues[0], state=state, id_prefix=identity.ID_PREFIX, limit=1).tasks
        for state in ("ready", "waiting", "leased")
    )
    if given is None and not any(unfinished):
        return None
    target = Target(repository.checkout, repository.target, repository.landing.push)
    return PlanWatch(plan, swarm, store, target, advice, say, repository.runtime)


class PlanWatch:
    """Compares a plan with its tasks whenever the file changes. It implements `up.WatchedPlan`."""

    def __init__(
        self,
        stored: StoredPlan,
        swarm: Swarm,
        store: Tessera,
        target: Target,
        advice: Advice,
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        self._stored = stored
        self._swarm = swarm
        self._store = store
        self._target = target
        self._advice = advice
        self._say = say
        self._runtime = runtime
        root = target.checkout.root
        path = Path(stored.path)
        self._path = path.relative_to(root) if root == Path.cwd() and path.is_relative_to(root) else path
        self._command = advice.command("up", str(self._path), *stored.flags(), "--apply")
        self._offer = KeyOffer(KEY)
        self._seen = stored.signature  # at the last poll
        self._compared = stored.signature
        self._refused = stored.refused
        self._shown: list[difference.Change] = []
        self._shown_error = ""
        self._applied: Run | None = None
        self._poll_at_us = 0

    def poll(self) -> None:
        """Handle a key press, and report a new edit once the file has stayed the same for one poll."""
        answer = self._offer.answer()
        if answer:
            self._apply()
        elif answer is not None:
            self._say(f"The edit was not applied. To apply it: {self._command}")
        started_us = self._runtime.elapsed_us()
        if started_us < self._poll_at_us:
            return
        before = self._seen
        self._seen = reading.signature(self._path)
        if self._seen == before:
            self._compare_if_changed(may_offer=True)
        now_us = self._runtime.elapsed_us()
        self._poll_at_us = now_us + REST_FACTOR * (now_us - started_us)

    def close(self) -> None:
        """Withdraw the offer of a key."""
        self._offer.close()

    def finish(self) -> None:
        """Report a last edit, which no poll has seen."""
        self._seen = reading.signature(self._path)
        with suppress(Unavailable, RateLimited, GitError):
            self._compare_if_changed(may_offer=False)

    def updated(self, run: Run) -> Run:
        """Return `run` with what the applied edits have changed about it."""
        new = self._applied
        if new is None or not run.plan:
            return run
        listed = run.listed | new.listed
        return structs.replace(run, listed=listed, unstored=new.unstored, is_incomplete=new.is_incomplete)

    def _compare_if_changed(self, *, may_offer: bool) -> None:
        stored = plan_record.stored(self._target.checkout.root)
        if stored is None or stored.path != self._stored.path:
            stored = self._stored
        was_applied = stored != self._stored  # by another process
        if self._seen == self._compared and not was_applied:
            return
        with self._reporting_errors():
            edit = self._read(stored).edit(self._store, self._target, self._advice)
            if was_applied:
                self._applied = edit.run
                self._say(visible(f"applied the edit of {self._path}"))
            self._warn(edit.refused)
            is_new = any(change.task_id not in stored.kept for change in edit.changes)
            self._show(edit.changes if is_new else [], may_offer=may_offer)
        self._stored = stored
        self._compared = self._seen

    def _apply(self) -> None:
        """Apply the edit that was shown. If it has grown since, show it again instead."""
        shown = self._shown
        self._shown = []
        self._compared = ""  # if the store is unavailable, the next poll repeats the offer
        with self._reporting_errors():
            plan = self._read(self._stored)
            changes = plan.edit(self._store, self._target, self._advice).changes
            if set(changes).issubset(shown):
                self._applied = plan.store(self._store, self._target, self._advice, self._say)
                self._stored = plan.version
                self._refused = plan.version.refused
                if late := sorted(set(shown).difference(changes)):
                    self._say("\n".join(["warning: these changes no longer apply:", *difference.lines(late)]))
            else:
                self._show(changes, may_offer=True)
            self._compared = plan.version.signature

    def _read(self, stored: StoredPlan) -> PlanFile:
        plan = PlanFile(
            self._path,
            self._swarm.queues[0],
            stored.format,
            stored.encoding,
            sequential=stored.sequential,
            checkout=self._target.checkout,
            open_store=lambda: nullcontext(self._store),
            may_ask=False,
        )
        validation.require_agents_for(plan.tasks, self._swarm)
        return plan

    def _warn(self, refused: list[str]) -> None:
        new = [text for text in refused if text not in self._refused]
        for text in new[:LINES_MAX]:
            self._say(visible(f"warning: {self._path}: {text}"))
        if new[LINES_MAX:]:
            self._say(f"warning: {len(new) - LINES_MAX:,} more edits cannot be applied")
        self._refused = frozenset(refused)

    def _show(self, changes: list[difference.Change], *, may_offer: bool) -> None:
        """Report `changes`, unless the user has seen them all."""
        is_new = not set(changes).issubset(self._shown)
        self._shown = changes
        if not changes:
            self._offer.close()
            plan_record.set_edit(self._target.checkout, None)
            return
        summary = self._record(f"was edited ({difference.tally(changes)})")
        if is_new:
            has_key = may_offer and self._offer.open()
            how = f"Press {KEY} to apply the edit, or run" if has_key else "To apply the edit"
            self._say("\n".join([f"{summary}:", *difference.lines(changes), f"{how}: {self._command}"]))

    @contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        """Keep an invalid plan from stopping the swarm."""
        try:
            yield
        except (Unavailable, RateLimited):
            raise
        except TesseraError as error:
            self._offer.close()
            summary = self._record("was edited, but cannot be applied as it is")
            if error.detail != self._shown_error:
                self._say(f"warning: {summary}. {error.detail}")
            self._shown = []
            self._shown_error = error.detail
        else:
            self._shown_error = ""

    def _record(self, what: str) -> str:
        summary = visible(f"{self._path} {what}")
        plan_record.set_edit(self._target.checkout, PlanEdit(self._stored.path, summary, self._command))
        return summary
