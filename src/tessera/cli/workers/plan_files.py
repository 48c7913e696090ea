"""Read, preview and enqueue the plan file that is passed to `tessera up`, with or without `--apply`.

A plan is a list of items, such as a Markdown checklist, and each item becomes a task. Reading it again
matches its items with the stored tasks, so that only the differences are applied. The `target` is the branch
into which the work is merged (lands), and `advice` formats the commands that messages suggest.

The user can choose to run a plan in order, although its file does not say so. That choice is stored with the
plan's tasks, so that later runs and other clones do not undo it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

import click
from msgspec import structs

from tessera.api.keys import is_admin
from tessera.cli.common import options, plan_readings
from tessera.cli.workers import plan_prompt
from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.plans import doubts, graph, identity, importer, matching, preview, storing, tasks
from tessera.plans.model import Item, Plan
from tessera.plans.storing import STOPPED, History
from tessera.queue.models import TaskView
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.team.supervisor import default_store, last_run, locks, plan_record, validation
from tessera.team.supervisor.advice import LINES_MAX, Advice
from tessera.team.supervisor.report import Run
from tessera.team.supervisor.reruns import Reruns
from tessera.team.supervisor.target_check import Target

_UNCHANGED: Final = "No task changes. A finished one runs again only with `tessera retry TASK -m TEXT`."


class Edit(NamedTuple):
    """How a plan differs from its stored tasks, and the plan's part of the run's report."""

    changes: list[preview.Change]
    refused: list[str]
    run: Run


class PlanFile:
    """A validated plan file (a to-do list), and the tasks that it would add to one queue."""

    def __init__(
        self,
        path: Path,
        queue: str,
        format: str | None,
        encoding: str | None,
        *,
        sequential: bool,
        rerun: Collection[str] = (),
        checkout: Checkout | None = None,
        open_store: Callable[[], AbstractContextManager[Tessera]] | None = None,
        may_ask: bool = True,
    ) -> None:
        """Read the plan at `path`. If it is invalid, raise `InvalidRequest` with the line number.

        `checkout` is the repository that the agents work on. The plan may be in a different one.
        `open_store` is called only for an ambiguous plan, to find out whether it is already stored. If it is
        not, the user is asked how to read it, provided that `may_ask` is set.
        """
        self._path = path
        self._queue = queue
        self._rerun = rerun
        self._reruns: Reruns | None = None
        self._shown_summary = ""
        signature = importer.signature(path)
        plan = importer.read_plan(path, format, encoding)
        plan.is_sequential |= sequential
        settle = plan_readings.settled if may_ask else doubts.settled
        self._plan = settle(plan, stored=lambda: _stored(plan, queue, open_store) if open_store else set())
        self.version = plan_record.StoredPlan(
            str(path.resolve()), self._plan.given_format, encoding, sequential, signature
        )
        self._flags = self.version.flags()
        self._plan.is_sequential |= sequential
        root = identity.repository_of(path.resolve())
        if checkout is not None and root is not None and root not in checkout.directories():
            self._plan.checkout = str(root)
        self.tasks = tasks.of(self._plan, queue)

    @property
    def is_outdated(self) -> bool:
        """True if the plan has been edited since it was read."""
        is_saved = self._path.is_file() or self._path.is_dir()
        return is_saved and importer.signature(self._path) != self.version.signature

    def arguments(self) -> list[str]:
        """Return the `tessera up` arguments that select this plan: its absolute path and format flags.

        They are used when `tessera up` is installed as a background service. Raise `InvalidRequest` if the
        plan came from a pipe, which the service could not read again.
        """
        if not (self._path.is_file() or self._path.is_dir()):
            raise InvalidRequest(
                f"{self._path} is a pipe, which a systemd unit or launchd job could not read later. "
                "Save the plan to a file"
            )
        return [str(self._path.resolve()), *self._flags]

    def preview(self, url: str, key: str | None, advice: Advice) -> None:
        """Print the plan's tasks as a tree. If the store exists, mark the tasks that are already in it."""
        counts = None
        try:
            with suppress(NotFound), options.opened(url, key, makes=False, retries=1) as store:
                reruns = self._recall(store, _next_target(), advice)
                counts = storing.compare(store, self._plan, self.tasks, self._queue, reruns.history)
        except TesseraError as error:
            click.echo(f"warning: all tasks are shown as new, because the store is unavailable: {error}")
        lines = [preview.tree(self._plan, self.tasks, counts), *(_unlisted(counts, advice) if counts else ())]
        lines.append(preview.summary(str(self._path), self._plan, self.tasks, counts, advise=True))
        click.echo("\n".join(filter(None, lines)))

    def confirm(self, store: Tessera, target: Target, advice: Advice, runtime: Runtime) -> bool:
        """Show a new or changed plan in the terminal, and note the user's choice for `store`.

        Nothing is written. Return False if the user quits.
        """
        history = self._recall(store, target, advice).history
        plan, planned, counts = self._compare(store, history)
        removed = {task.task_id for task in self._removed(counts.unmatched, target)}
        if not (counts.has_changes or removed):
            return True
        click.echo(preview.proposal(str(self._path), plan, planned, counts, removed), err=True)
        self._shown_summary = preview.summary(str(self._path), plan, planned, counts)
        to_run = sum(status not in storing.NOT_RUN for status in counts.statuses.values())
        answer = plan_prompt.ask(
            runtime,
            can_order=to_run > 1 and not plan.is_sequential,
            can_drop=bool(removed) and is_admin(store),
        )
        if answer.orders:
            self._put_in_order(store, history)
        if answer.drops:
            history.dropped = removed
        return answer is not plan_prompt.QUIT

    def store(self, store: Tessera, target: Target, advice: Advice, say: Callable[[str], object]) -> Run:
        """Store the tasks, report how many are new, and return the plan's part of the run's report."""
        reruns = self._recall(store, target, advice)
        with plan_record.exclusive(target.checkout):
            counts = storing.store(store, self._plan, self.tasks, self._queue, reruns.history, as_job=True)
        kept = frozenset(task.task_id for task in self._removed(counts.unmatched, target))
        ineffective = self._unapplied(self.tasks, counts, target, advice)
        self.version = structs.replace(
            self.version, kept=kept, refused=frozenset(counts.refused + ineffective)
        )
        with plan_record.updating(target.checkout) as record:
            record.plans[self.version.path] = self.version
            record.edits.pop(self.version.path, None)
        summary = preview.summary(str(self._path), self._plan, self.tasks, counts)
        if summary != self._shown_summary:
            say(summary)
        warnings = [*preview.warnings(self._plan), *(f"warning: {text}" for text in ineffective[:LINES_MAX])]
        for line in (*warnings, *reruns.notices(), *_unlisted(counts, advice)):
            say(line)
        return reruns.run(self.tasks, counts)

    def edit(self, store: Tessera, target: Target, advice: Advice) -> Edit:
        """Compare the plan with its stored tasks. A later `store` makes these changes, including removals."""
        reruns = self._recall(store, target, advice)
        _, planned, counts = self._compare(store, reruns.history)
        removed = self._removed(counts.unmatched, target)
        refused = counts.refused + self._unapplied(planned, counts, target, advice)
        if removed and not is_admin(store):
            refused.append(f"only an admin key can cancel the tasks of removed items ({len(removed):,})")
            removed = []
        reruns.history.dropped = {task.task_id for task in removed}
        return Edit(preview.changes_of(planned, counts, removed), refused, reruns.run(planned, counts))

    def _compare(
        self, store: Tessera, history: storing.History
    ) -> tuple[Plan, list[tasks.PlannedTask], storing.Counts]:
        plan = replace(self._plan, remarks=[*self._plan.remarks])  # comparing modifies a plan and its tasks
        planned = tasks.of(plan, self._queue)
        return plan, planned, storing.compare(store, plan, planned, self._queue, history)

    def _removed(self, unmatched: list[TaskView], target: Target) -> list[TaskView]:
        """Return those of the tasks without an item that came from this plan, and not from another."""
        path = self._path.resolve()
        files = ((task, identity.file_of(task.brief, target.checkout.root)) for task in unmatched)
        return [task for task, file in files if file and importer.includes(path, file.resolve())]

    def _unapplied(
        self, planned: list[tasks.PlannedTask], counts: storing.Counts, target: Target, advice: Advice
    ) -> list[str]:
        """Return warnings about the removals and moves of items that have no effect."""
        warnings = [
            f"{preview.title_of(task)!r} has left the plan, but its work may still land. "
            f"To stop it: {advice.command('tasks', 'cancel', task.task_id)}"
            for task in self._removed(counts.unmatched_landings, target)
        ]
        if item := preview.out_of_turn(planned, counts):
            warnings.append(
                f"{item.label} starts after the items that were queued before it. "
                "To change that, make them wait with `after=`"
            )
        return warnings

    def _put_in_order(self, store: Tessera, history: storing.History) -> None:
        _choose_order(store, self._plan, self._queue, history)
        self.tasks = tasks.of(self._plan, self._queue)

    def _recall(self, store: Tessera, target: Target | None, advice: Advice) -> Reruns:
        """Apply what earlier runs have left: a chosen order, and finished items that may need `--rerun`."""
        if self._reruns is None:
            is_at_root = target is None or target.checkout.root == Path.cwd()
            arguments = [str(self._path if is_at_root else self._path.absolute()), *self._flags]
            self._reruns = Reruns(store, self._plan, self._queue, target, advice, arguments, self._rerun)
            if _was_order_chosen(store, self._plan, self._queue):
                self._put_in_order(store, self._reruns.history)
            elif self._reruns.history.ticked:
                self.tasks = tasks.of(self._plan, self._queue)
        return self._reruns


def _next_target() -> Target | None:
    """Return the branch in which `tessera up` would land work, or None if it cannot run here."""
    with suppress(InvalidRequest):
        checkout = Checkout(Path.cwd())
        landing = config.read(checkout.root / config.FILE).landing
        return Target(checkout, landing.into or checkout.current_branch(), landing.push)
    return None


def surroundings(url: str) -> tuple[config.TeamConfig | None, str]:
    """Return the `swarm.toml` settings and the store URL for `tessera up --dry-run`.

    The URL is the one that `tessera up` would use without `--dry-run`. The settings are None if there is no
    `swarm.toml`. Nothing is created.
    """
    file = (identity.repository_of(Path.cwd()) or Path.cwd()) / config.FILE
    with suppress(InvalidRequest):  # there may be no repository yet, or no commit
        url = default_store.find(Checkout(Path.cwd()), url)
    return config.read(file) if file.exists() else None, url


def _stored(plan: Plan, queue: str, open_store: Callable[[], AbstractContextManager[Tessera]]) -> set[Item]:
    with suppress(NotFound), open_store() as store:
        return matching.stored_unasked(store, plan, queue)
    return set()


def _unlisted(counts: storing.Counts, advice: Advice) -> Iterator[str]:
    for task in counts.unlisted[:LINES_MAX]:
        title = preview.title_of(task)
        cancel = advice.command("tasks", "cancel", task.task_id)
        yield f"still to do, but not in this list: {title}. To cancel it: {cancel}"
    if len(counts.unlisted) > LINES_MAX:
        yield f"and {len(counts.unlisted) - LINES_MAX:,} more from earlier lists"


def apply(
    path: Path,
    url: str,
    key: str | None,
    advice: Advice,
    *,
    format: str | None,
    encoding: str | None,
    sequential: bool,
    rerun: Collection[str],
    dry_run: bool,
) -> None:
    """Print the difference between a plan and its tasks, and apply it. The plan keeps its earlier flags."""
    checkout = Checkout(Path.cwd())
    settings = config.read(checkout.root / config.FILE)
    record = plan_record.read(checkout.root)
    url = default_store.find(checkout, url)
    run, target = last_run.find(checkout.root)
    if target is None or not (run or record.store):
        raise InvalidRequest("no agents have run here yet: omit --apply to start them")
    if record.store not in ("", plan_record.store_id(options.without_password(url))):
        raise InvalidRequest("the agents use another store: pass the --store with which you started them")
    if stored_plan := record.plans.get(str(path.resolve())):
        format = format or stored_plan.format
        encoding = encoding or stored_plan.encoding
        sequential |= stored_plan.sequential
    with options.opened(url, key, makes=False) as store:
        plan = PlanFile(
            path,
            settings.queues[0],
            format,
            encoding,
            sequential=sequential,
            rerun=rerun,
            checkout=checkout,
            open_store=lambda: nullcontext(store),
        )
        validation.require_agents_for(plan.tasks, settings)
        edit = plan.edit(store, target, advice)
        click.echo("\n".join(preview.change_lines(edit.changes)) or _UNCHANGED)
        if not (stored_plan or sequential) and any(
            preview.NEW_RULES in change.details for change in edit.changes
        ):
            raise InvalidRequest(
                f"nothing was changed, because {path} may have been started with --sequential. If so, add"
                " that flag. Otherwise stop the agents, and start them again with this plan"
            )
        if not dry_run:
            plan.store(store, target, advice, click.echo)
            if not locks.is_running(checkout.control_path(locks.LOCK)):
                click.echo(f"No agents are running. To start them: {advice.command('up')}")
    for text in edit.refused:
        if text not in plan.version.refused:  # storing has printed those
            click.echo(f"warning: {text}")


def _choose_order(store: Tessera, plan: Plan, queue: str, history: History) -> None:
    """Make each of a plan's tasks wait for the last one before it that can run."""
    if not plan.is_sequential:
        plan.out_of_order = _stalled_items(
            replace(plan, remarks=[]), matching.StoredTasks(store, queue), history
        )
    plan.is_sequential = True
    plan.has_chosen_order = True
    plan.remarks = [remark for remark in plan.remarks if remark.text != tasks.UNORDERED]


def _was_order_chosen(store: Tessera, plan: Plan, queue: str) -> bool:
    """Return True if an unfinished task of the plan has this choice, and the file does not overrule it."""
    if plan.is_declared_parallel:
        return False
    stored = matching.StoredTasks(store, queue)
    ordered = {
        task.task_id
        for task in stored.from_plans
        if (source := identity.source_in(task.brief)) and source.in_order and stored.unfinished(task.task_id)
    }
    if not ordered:
        return False
    matched, _ = matching.match(replace(plan, remarks=[]), stored)
    return not ordered.isdisjoint(matched.values())


def _stalled_items(plan: Plan, stored: matching.StoredTasks, history: History) -> frozenset[Item]:
    """Return the items of an unordered plan that have failed or were cancelled, and those that need them.

    An item is omitted if an earlier order has made a task wait for it, because that task may need its work.
    """
    matched, _ = matching.match(plan, stored)
    latest = {item: task for item, task_id in matched.items() if (task := stored.latest(task_id))}
    items = {task.task_id: item for item, task in latest.items()}
    stalled: set[graph.PlanStep] = set()
    awaited: set[Item | None] = set()
    for step in graph.steps_of(plan):
        task = latest.get(step.item)
        if not stalled.isdisjoint(step.after) or (
            not step.is_join and _has_stopped(step.item, task, stored, history)
        ):
            stalled.add(step)
        if task and not step.is_join and stored.unfinished(task.task_id):
            stored_dependencies = {
                items.get(other.task_id) for other in map(stored.latest, task.depends_on) if other
            }
            awaited |= stored_dependencies - {earlier.item for earlier in step.after}
    return frozenset(step.item for step in stalled if not step.is_join and step.item not in awaited)


def _has_stopped(item: Item, task: TaskView | None, stored: matching.StoredTasks, history: History) -> bool:
    if item in history.statuses:
        return item in history.holding or history.statuses[item] in STOPPED
    return task is not None and task.state in ("dead", "cancelled") and not stored.has_left_plan(task)
