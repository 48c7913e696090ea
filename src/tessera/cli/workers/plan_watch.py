"""Notice edits of plans while `tessera up` runs, and apply them when the user asks.

A plan is a file that lists tasks, and its signature changes whenever the file does. The plan record keeps the
version of each plan that was last stored. An offer lets the user apply an edit by pressing a key.

An edit is never applied unasked: it may be half written, and a checkout or a merge changes the file too.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec import structs

from tessera.cli.workers.plan_files import PlanFile
from tessera.cli.workers.plan_prompt import KeyOffer
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.text.safe_text import visible
from tessera.landing.lifecycle.team_tasks import tasks_in
from tessera.library import Tessera
from tessera.plans import identity, importer, preview
from tessera.repository.config import TeamConfig
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.team.supervisor import plan_record, validation
from tessera.team.supervisor.advice import LINES_MAX, Advice
from tessera.team.supervisor.report import Run
from tessera.team.supervisor.target_check import Target

REST_FACTOR: Final = (
    4  # after comparing, wait this many times as long, so that a long plan cannot hog the loop
)
KEY: Final = "a"


class WatchedPlans:
    """Watches the plan of `tessera up`, earlier plans with unfinished tasks, and those of `--apply`."""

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
        self._main_path = ""
        self._poll_at_us = 0

    def start(self, given: PlanFile | None, url: str) -> None:
        """Choose the plans to watch, once the `given` one has been stored in the store at `url`."""
        with plan_record.updating(self._repository.checkout) as record:
            record.store = plan_record.store_id(url)
            record.edits.clear()  # the first poll finds those that still matter
        self._known = record.plans
        if given:
            self._main_path = given.version.path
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
        watch = self._watches.get(self._main_path)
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


class _PlanWatch:
    """Compares one plan with its tasks whenever the file changes.

    Attributes:
        applied: The plan's part of the run's report, if an edit has changed that.
    """

    def __init__(
        self,
        settings: TeamConfig,
        store: Tessera,
        target: Target,
        advice: Advice,
        say: Callable[[str], object],
        offer: KeyOffer,
        stored: plan_record.StoredPlan,
    ) -> None:
        self._stored = stored
        self._settings = settings
        self._store = store
        self._target = target
        self._advice = advice
        self._say = say
        root = target.checkout.root
        path = Path(stored.path)
        self._path = path.relative_to(root) if root == Path.cwd() and path.is_relative_to(root) else path
        self._command = advice.command("up", str(self._path), "--apply")
        self._offer = offer
        self._seen = stored.signature  # at the last poll
        self._compared = stored.signature
        self._refused = stored.refused
        self._shown: list[preview.Change] = []
        self._shown_error = ""
        self._started: set[str] = set()
        self.applied: Run | None = None

    def poll(self, stored: plan_record.StoredPlan | None, *, is_last: bool) -> None:
        """Report an edit of the `stored` version, once the file has stayed the same for one poll."""
        stored = stored or self._stored
        before = self._seen
        self._seen = importer.signature(self._path)
        if self._seen != before and not is_last:
            return
        was_applied = stored != self._stored  # by another process
        if self._seen == self._compared and not was_applied:
            self._warn_of_started_tasks()
            return
        with self._reporting_errors():
            edit = self._read(stored).edit(self._store, self._target, self._advice)
            if was_applied:
                self.applied = edit.run
            if self._shown and (was_applied or not edit.changes):
                outcome = "was applied" if was_applied else "no longer changes any task"
                self._say(visible(f"the edit of {self._path} {outcome}"))
            self._warn(edit.refused)
            is_new = any(change.task_id not in stored.kept for change in edit.changes)
            self._show(edit.changes if is_new else [], may_offer=not is_last)
        self._stored = stored
        self._compared = self._seen

    def _warn_of_started_tasks(self) -> None:
        """Warn if an agent has started a task that the waiting edit would change or cancel."""
        affected = {change.task_id for change in self._shown if change.action != "add"} - self._started
        running = tasks_in(self._store, self._settings.queues[0], "leased") if affected else ()
        for task in (leased for leased in running if leased.task_id in affected):
            if self._store.handover(task.task_id).checkpoint is not None:
                self._started.add(task.task_id)
                cancel = self._advice.command("tasks", "cancel", task.task_id)
                self._say(
                    f"warning: {preview.title_of(task)!r} has started without the edit. To stop it: {cancel}"
                )

    def _answer(self, is_accepted: bool) -> None:
        if is_accepted:
            self._apply()
        else:
            self._say(f"The edit was not applied. To apply it: {self._command}")

    def _withdraw_offer(self) -> None:
        if self._offer.on_answer == self._answer:
            self._offer.close()

    def _apply(self) -> None:
        """Apply the edit that was shown. If it has grown since, show it again instead."""
        shown = self._shown
        self._shown = []
        self._compared = ""  # if the store is unavailable, the next poll repeats the offer
        with self._reporting_errors():
            plan = self._read(self._stored)
            changes = plan.edit(self._store, self._target, self._advice).changes
            if set(changes).issubset(shown):
                self.applied = plan.store(self._store, self._target, self._advice, self._say)
                self._say(visible(f"the edit of {self._path} was applied"))
                self._stored = plan.version
                self._refused = plan.version.refused
                if late := sorted(set(shown).difference(changes)):
                    self._say(
                        "\n".join(["warning: these changes no longer apply:", *preview.change_lines(late)])
                    )
            else:
                self._show(changes, may_offer=True)
            self._compared = plan.version.signature

    def _read(self, stored: plan_record.StoredPlan) -> PlanFile:
        plan = PlanFile(
            self._path,
            self._settings.queues[0],
            stored.format,
            stored.encoding,
            sequential=stored.sequential,
            checkout=self._target.checkout,
            open_store=lambda: nullcontext(self._store),
            may_ask=False,
        )
        validation.require_agents_for(plan.tasks, self._settings)
        return plan

    def _warn(self, refused: list[str]) -> None:
        new = [text for text in refused if text not in self._refused]
        for text in new[:LINES_MAX]:
            self._say(visible(f"warning: {self._path}: {text}"))
        if new[LINES_MAX:]:
            self._say(f"warning: {len(new) - LINES_MAX:,} more edits cannot be applied")
        self._refused = frozenset(refused)

    def _show(self, changes: list[preview.Change], *, may_offer: bool) -> None:
        """Report `changes`, unless the user has seen them all."""
        is_new = not set(changes).issubset(self._shown)
        self._shown = changes
        if not changes:
            self._withdraw_offer()
            self._forget_edit()
            return
        summary = self._record(f"was edited ({preview.change_tally(changes)})")
        if is_new:
            has_key = may_offer and self._offer.open(self._answer)
            how = f"Press {KEY} to apply the edit, or run" if has_key else "To apply the edit"
            self._say("\n".join([f"{summary}:", *preview.change_lines(changes), f"{how}: {self._command}"]))

    @contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        """Keep an invalid plan from stopping the team."""
        try:
            yield
        except (Unavailable, RateLimited):
            raise
        except TesseraError as error:
            self._withdraw_offer()
            if importer.signature(self._path):
                summary = self._record("was edited, but cannot be applied as it is")
            else:
                self._forget_edit()
                summary = "the tasks of a missing plan stay queued"
            if error.detail != self._shown_error:
                self._say(f"warning: {summary}. {error.detail}")
            self._shown = []
            self._shown_error = error.detail
        else:
            self._shown_error = ""

    def _record(self, what: str) -> str:
        summary = visible(f"{self._path} {what}")
        with plan_record.updating(self._target.checkout) as record:
            record.edits[self._stored.path] = plan_record.PlanEdit(self._stored.path, summary, self._command)
        return summary

    def _forget_edit(self) -> None:
        with plan_record.updating(self._target.checkout) as record:
            record.edits.pop(self._stored.path, None)
