"""Sync tasks and status comments with the forge's labelled issues.

Each poll compares the forge with the store, then creates or cancels tasks and updates comments to match.
In-memory state is only a cache that avoids requests, so another process can take over at any point.

The *forge* is the service that hosts the repository, such as GitHub. An issue is *admitted* when it gets a
task, and *withdrawn* when it is closed or loses the label. It is *held*, or skipped for some polls, after an
error or while it cannot be admitted. Work has *landed* once it is merged into the target branch.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from tessera.changes.change import Ending, Phase
from tessera.changes.lookups import find_change
from tessera.changes.models import StoredChange
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.needs import RUN
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import shortened
from tessera.core.timestamps import instant_us
from tessera.landing.dependencies import blocked
from tessera.landing.issues import conversation, relay, status_comment
from tessera.landing.issues.admission import Admission, OtherTeams, read_issue
from tessera.landing.issues.conversation import READS
from tessera.landing.issues.issue_tasks import IssueTask, IssueTasks
from tessera.landing.lifecycle.origin import is_wanted, origin_in
from tessera.landing.lifecycle.pull_request_state import link_of
from tessera.landing.pull_requests import texts
from tessera.library import Tessera
from tessera.repository.forges.model import Forge, ForgeError, ForgeUnavailable, Issue
from tessera.repository.worker_spec import WorkerSpec

CANCEL: Final = "cancel"
READY_MAX: Final = 50  # further issues wait, so that a large backlog does not use up the rate limit
ADMISSIONS_MAX: Final = 20  # per poll
CANCELLATIONS_MAX: Final = 3  # per poll; more need a person's confirmation
HOLD_POLLS: Final = 10  # for an unchanged issue that cannot be admitted or has caused an error


@dataclass
class _IssueCache:
    """State about one issue that is cached between polls of the forge."""

    admit_at_us: int | None = None  # its author may still be adding dependencies
    reported: status_comment.Report | None = None
    described: object = None  # the state of its task when that was last reported
    awaited: tuple[int, ...] = ()
    held: object = None  # while this equals `_version_of`, the issue is left alone
    held_until_us: int = 0
    may_have_landed: bool = False
    compared: object = None  # the issue and the state of its task, when its comments were last read
    reads: int = 0
    announced: set[str] = field(default_factory=set)  # the messages for which the merge worker was woken
    must_wake: bool = False
    is_edit_ignored: bool = False
    warning: str = ""


class IssueSource:
    """Creates a task for each labelled issue, and posts the task's status on the issue.

    The task is cancelled if its issue is closed or loses the label.
    """

    def __init__(
        self, forge: Forge, store: Tessera, spec: WorkerSpec, say: Callable[[str], object], runtime: Runtime
    ) -> None:
        assert spec.forge is not None
        assert spec.forge.issues is not None
        self._forge = forge
        self._store = store
        self._say = say
        self._runtime = runtime
        self._settings = spec.forge
        self._label = spec.forge.issues.label
        self._poll_us = int(spec.forge.poll_seconds * SECOND_US)
        self._tasks = IssueTasks(
            store, spec.forge.issues.queue or spec.queues[0], forge.repository, spec.name
        )
        self.listed: dict[int, Issue] = {}
        self._active: dict[int, IssueTask] = {}
        self._cache: defaultdict[int, _IssueCache] = defaultdict(_IssueCache)
        self._is_in_sync = False
        # The open question, and the issues that it names.
        self._question = ""
        self._questioned = set[int]()

    def poll(self, confirm: Callable[[str], bool] = lambda _: False) -> bool:
        """Sync issues and tasks once. Return True if done, or False if work remains for the next poll.

        `confirm` is called with a question before many tasks are cancelled, and otherwise with "". Until it
        returns True, those tasks are kept.
        """
        open_issues = self._forge.open_issues(self._label)
        self.listed = {each.number: each for each in open_issues if is_wanted(each, self._label)}
        latest = self._tasks.latest()
        self._active = {number: task for number, task in latest.items() if self._tasks.is_tracked(task)}
        self._is_in_sync = True
        withdrawn: dict[int, Issue | None] = {}
        for number in sorted({*self._active, *self._cache}):
            if self._is_held(number):
                continue
            with self._warning_on_error(number):
                task = self._active.get(number)
                if task and (number in self.listed or self._tasks.is_overruled(task)):
                    self._update(number, task)
                elif number not in self.listed:
                    issue = read_issue(self._forge, number)
                    if self._was_withdrawn(number, issue):
                        withdrawn[number] = issue
        # A person may restore the issues one by one. The same question stays open for those that remain.
        questioned = withdrawn.keys() & self._active.keys()
        if not questioned or not questioned <= self._questioned:
            self._question = self._confirmation_question(withdrawn)
            self._questioned = questioned if self._question else set()
        may_withdraw = confirm(self._question) or not self._question
        for number, issue in withdrawn.items():
            with self._warning_on_error(number):
                if may_withdraw:
                    self._withdraw(number, issue, self._active.get(number))
                elif issue and number in self._active:
                    self._report(
                        number, status_comment.Report(status_comment.PAUSED, self._active[number].task_id)
                    )
                    self._cache[number].described = None
        self._admit({number: task.generation for number, task in latest.items()})
        return self._is_in_sync

    def _admit(self, generations: dict[int, int]) -> None:
        tasks = (each.current.task for each in self._active.values())
        room = READY_MAX - sum(task.state == "ready" and not task.attempts for task in tasks)
        new = [number for number in self.listed if number not in self._active and not self._is_held(number)]
        if room <= 0 or not new:
            return
        active = {number: task.task_id for number, task in self._active.items() if number in self.listed}
        admissible = set(filter(self._has_waited_for_edits, new))
        others = OtherTeams(self._forge, self._store, self._tasks) if self._settings.pull_requests else None
        admission = Admission(
            self._forge,
            self._tasks,
            listed=self.listed,
            active=active,
            generations=generations,
            admissible=admissible,
            room=min(room, ADMISSIONS_MAX),
            others=others,
        )
        for number in new:
            with self._warning_on_error(number):
                admission.consider(number)
            while admission.decisions:
                decided = next(iter(admission.decisions))
                decision = admission.decisions.pop(decided)
                if decision.is_admitted:
                    self._say(f"issue #{decided} is now the task {decision.report.task_id}")
                if decision.is_foreign:
                    self._warn(decided, f"no task is started. {decision.report.text}")
                else:
                    with self._warning_on_error(decided):
                        self._report(decided, decision.report)
                self._cache[decided].awaited = decision.awaited
                if not decision.is_admitted:
                    self._hold(decided)
        self._is_in_sync &= all(self._cache[number].held for number in new)

    def _has_waited_for_edits(self, number: int) -> bool:
        """Return True if issue `number` has waited long enough for its task to be created.

        A newly seen issue waits until one poll interval after it was last updated. This gives the author time
        to add dependencies.
        """
        cached = self._cache[number]
        now_us = self._runtime.now_us()
        if cached.admit_at_us is None:
            cached.admit_at_us = min(now_us, instant_us(self.listed[number].updated_at)) + self._poll_us
        return now_us >= cached.admit_at_us

    def _update(self, number: int, task: IssueTask) -> None:
        """Update the status comment on issue `number`. Close the issue once its fix is pushed."""
        cached = self._cache[number]
        final = status_comment.last_landed(self._store, task)
        issue = self.listed.get(number)
        if issue and self._tasks.is_overruled(task):
            self._tasks.mark(task, has_ended=False)
        pushed = final if final and final.change.landed and final.change.landed.pushed_to else None
        was_reopened = pushed is not None and self._was_reopened(number, pushed)
        if issue and not was_reopened:  # otherwise a new task gets the comments
            self._follow(issue, task)
        is_ignored = cached.is_edit_ignored and not task.has_ended
        current = task.current
        last = current.task
        state = (current.status, last.task_id, last.state, last.updated_at, final is None, is_ignored)
        cached.may_have_landed = False
        if cached.described != state:
            status = status_comment.describe(self._store, task)
            status += status_comment.EDIT_IGNORED if is_ignored else ""
            self._report(number, status_comment.Report(status, task.task_id))
            cached.described = state
        if pushed:
            if was_reopened:
                self._tasks.mark(task, has_ended=True)  # so that the next poll creates a new task
            else:
                self._forge.close_issue(number)
            self._is_in_sync = False
        if current.blockage and current.blockage.question.task_id == last.task_id:
            self._start_if_unblocked(number, current.blockage)

    def _follow(self, issue: Issue, task: IssueTask) -> None:
        """Pass on new text. An issue costs requests only after it or its task has changed."""
        cached = self._cache[issue.number]
        last = task.current.task
        change = task.current.change
        version = (issue, last.task_id, last.wait_reason, change.phase, change.round, task.has_ended)
        if version != cached.compared:
            cached.compared = version
            cached.reads = 0
        if cached.reads < READS:
            self._relay(issue, task)
            cached.reads += 1
            cached.must_wake = True
        if cached.must_wake:
            cached.must_wake = not relay.wake_landings(self._store, last.task_id, cached.announced)

    def _relay(self, issue: Issue, task: IssueTask) -> None:
        """Give an issue's new text to its task. If that has ended, say so on the issue."""
        forge = self._forge
        store = self._store
        comments = forge.comments(issue.number)
        task_id = task.current.task.task_id
        if not task.has_ended:
            is_applied = relay.update_task_text(forge, store, issue, comments, task_id)
            self._cache[issue.number].is_edit_ignored = not is_applied
        relay.relay(forge, store, issue, comments, task_id, self._settings.trusted)
        if not task.has_ended or texts.own_comments(forge, comments, conversation.TOPIC_KEY, task_id):
            return  # the conversation about a failure responds itself
        if status_comment.last_landed(store, task):
            why = "the work has landed. If they ask for a change, open a new issue."
        else:
            why = "the task has stopped. The status above says how to continue, and the agent then gets them."
        if relay.refuse_unread(forge, store, issue, comments, task_id, why):
            self._warn(issue.number, "its task has ended without the latest comments")

    def _was_reopened(self, number: int, landed: StoredChange) -> bool:
        """Return True if issue `number` was reopened after the work of `landed` was merged."""
        reopened_at = self._forge.reopened_at(number)
        if reopened_at is None:
            return False
        link = link_of(self._store.code_change(landed.task.task_id))
        merged_at = self._forge.pull_request(link.number).merged_at if link else None
        return instant_us(reopened_at) >= instant_us(merged_at or landed.task.updated_at)

    def _start_if_unblocked(self, number: int, blockage: blocked.Blockage) -> None:
        """Start a task that is blocked by failed dependencies, if their issues are now closed.

        Closing an issue signals that its work is no longer needed. The issues of all the task's dependencies
        must be closed, except those that were accepted without changes.
        """
        needed = self._store.task(blockage.question.task_id).depends_on
        dependencies = filter(None, (find_change(self._store, task_id) for task_id in needed))
        origins = [
            origin_in(each.task.brief) for each in dependencies if each.change.ending is not Ending.UNCHANGED
        ]
        if any(each and each.number in self.listed for each in origins):
            return
        issues = [each and read_issue(self._forge, each.number) for each in origins]
        if all(issue and not issue.is_open for issue in issues):
            self._store.answer(blockage.question.question_id, RUN)
        else:
            self._hold(number)

    def _was_withdrawn(self, number: int, issue: Issue | None) -> bool:
        """Return True if an issue that is not listed was withdrawn, other than by merging its task's work."""
        if issue and is_wanted(issue, self._label):
            return False  # the list changed between two of its pages
        task = self._active.get(number)
        is_closed = issue is None or not issue.is_open
        return not (task and not task.has_ended and self._may_have_landed(number, task, is_closed=is_closed))

    def _confirmation_question(self, withdrawn: dict[int, Issue | None]) -> str:
        """Return a question for a person if so many issues were withdrawn that it may be a mistake."""
        tasks = {number: self._active[number] for number in withdrawn if number in self._active}
        count = sum(not task.has_ended for task in tasks.values())
        is_unlabelled = any(issue and issue.is_open for number, issue in withdrawn.items() if number in tasks)
        if is_unlabelled and not self.listed and not self._forge.has_label(self._label):
            problem = f"The label {self._label!r} no longer exists"
            advice = "rename it back, or change `label` under [forge.issues] and restart"
        elif count > CANCELLATIONS_MAX or not self._questioned.isdisjoint(tasks):
            problem = "Many issues were closed or lost their label together"
            advice = "undo that"
        else:
            return ""
        numbers = shortened(", ".join(f"#{number}" for number in tasks), 200)
        return (
            f"{problem} in {self._forge.repository}. Nothing is pushed or merged for {numbers}. To continue,"
            f' {advice}. Or answer "{CANCEL}" to end their tasks ({count} unfinished) and close'
            " their pull requests."
        )

    def _withdraw(self, number: int, issue: Issue | None, task: IssueTask | None) -> None:
        """Cancel the task of an issue that was closed or lost its label, and post the final status."""
        reported = self._cache[number].reported
        is_closed = issue is None or not issue.is_open
        reason = "was closed" if is_closed else "lost its label"
        status = f"Stopped, because the issue {reason}."
        if task and not task.has_ended:
            if not self._tasks.withdraw(task):
                return  # it finished first, which the next poll reports
            self._say(f"cancelled: {task.task_id}: issue #{number} {reason}")
        elif task and status_comment.last_landed(self._store, task):
            status = status_comment.describe(self._store, task)
            if issue:
                self._relay(issue, task)
        elif task and task.current.task.state == "dead":
            self._tasks.withdraw(task)  # its failure no longer needs anyone
        if issue and (task or reported):
            task_id = task.task_id if task else reported.task_id if reported else None
            self._report(number, status_comment.Report(status, task_id, has_ended=True))
        if task:
            self._tasks.mark(task, has_ended=True)
        del self._cache[number]

    def _may_have_landed(self, number: int, task: IssueTask, *, is_closed: bool) -> bool:
        """Return True if issue `number` may have been closed by merging `task`'s branch.

        Closing an issue normally cancels its task. But a merge can close the issue before the store has
        recorded that merge, and then the task must be left to finish.
        """
        if link := link_of(self._store.code_change(task.current.task.task_id)):
            return self._forge.pull_request(link.number).state == "merged"
        cached = self._cache[number]
        is_pushing = task.current.change.phase is Phase.LANDING and task.current.task.state == "leased"
        # The merge worker gets one poll to record its merge: the next call sets this to False again.
        cached.may_have_landed = is_closed and is_pushing and not cached.may_have_landed
        return cached.may_have_landed

    def _report(self, number: int, report: status_comment.Report) -> None:
        if self._cache[number].reported != report:
            status_comment.write(self._forge, number, report)
            self._cache[number].reported = report

    def _hold(self, number: int) -> None:
        """Skip an issue for the next several polls.

        The pause ends early if the issue or one of its dependencies changes.
        """
        cached = self._cache[number]
        cached.held = self._version_of(number)
        cached.held_until_us = self._runtime.elapsed_us() + HOLD_POLLS * self._poll_us

    def _is_held(self, number: int) -> bool:
        """Return True if issue `number` is paused, so that this poll should skip it.

        An issue is paused for several polls after an error, or when its task cannot be created or started
        yet. A change to the issue ends the pause.
        """
        cached = self._cache[number]
        if self._runtime.elapsed_us() >= cached.held_until_us or cached.held != self._version_of(number):
            cached.held = None
        return cached.held is not None

    def _version_of(self, number: int) -> object:
        """Return a value that changes with issue `number`, and with the issues that it awaits."""
        others = [(other in self.listed, other in self._active) for other in self._cache[number].awaited]
        return self.listed.get(number), others

    @contextmanager
    def _warning_on_error(self, number: int) -> Iterator[None]:
        """Context manager that turns an error about one issue into a warning, so other issues proceed.

        Outages and rate limits are still raised.
        """
        try:
            yield
        except (ForgeUnavailable, Unavailable, RateLimited):
            raise
        except (ForgeError, TesseraError) as error:
            self._hold(number)
            self._warn(number, str(error))

    def _warn(self, number: int, warning: str) -> None:
        if self._cache[number].warning != warning:
            self._cache[number].warning = warning
            self._say(f"warning: issue #{number}: {warning}")
