"""Describe delegated tasks to their sender. What other agents wrote is quoted, and attributed.

A task's `Chain` has its *rounds* (a task for each pass of an agent) and its *landings* (the tasks that merge
the work). `is_started` is true if Tessera starts an agent for the task. A task's *handover* has its notes,
progress and checkpoint.
"""

from __future__ import annotations

from typing import Final

from tessera.api.untrusted import quote
from tessera.changes.calls import call_in
from tessera.changes.chains import Chain, Status
from tessera.changes.git_history.branches import Branches
from tessera.changes.lookups import chain_of
from tessera.changes.names import LANDING_QUEUE_SUFFIX, REASONS, RETURNED
from tessera.changes.problems import takes_answer
from tessera.changes.reviews.verdicts import review_in
from tessera.changes.sent_rounds import is_rejected, reason_of, sent_state
from tessera.changes.usage import used_by
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.error_causes import error_excerpt
from tessera.core.errors import NotFound
from tessera.core.purposes import MISSING_WORK, is_for_person
from tessera.core.redaction import redact
from tessera.core.states import ENDED_STATES, state_word
from tessera.core.task_addresses import agent_name, recipient_of
from tessera.core.text.safe_text import shortened
from tessera.models import Handover, SentTask, TaskView
from tessera.monitoring.attention import age
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead import attempts, change_reports
from tessera.team.lead.blocking_delegation import ANSWER_CHARS_MAX, TEXT_CHARS_MAX, Delegation, ask_user
from tessera.team.lead.new_tasks import is_started
from tessera.team.started.records import REPAIR, START_ANYWAY, relay

QUESTION_CHARS_MAX: Final = 6_000
_ANSWER: Final = (
    "If you know, call answer with question_id {question_id}. If only the user can decide, ask them to run: "
    "tessera answer"
)
_DECIDE: Final = (
    'Decide: cancel this task, or start it anyway with answer "run" to question_id {question_id}.{repair}'
)
_REPAIR: Final = " If you continue the earlier task with tell, this one follows once that has succeeded."
_WATCH: Final = "\nThe user can watch it with: tessera logs --follow {}"
_ENDINGS: Final = {"done": "ended", "dead": "failed", "cancelled": "was cancelled"}


class Reports:
    """Describes the tasks of one sender. A long text is shown from the character `first`."""

    def __init__(self, session: JoinedSession) -> None:
        self._store = session.store()
        self._now_us = session.now_us()
        self._starter = session.starter
        self._checkouts = session.checkouts
        self._branches = Branches(session.member.directory)

    def of_sent(
        self, task: SentTask, first: int = 0, *, is_stalled: bool = False, is_listed: bool = False
    ) -> str:
        """Describe a task that is on its sender's list. Set `is_listed` if others are shown with it."""
        heading = f"{task.task_id} | {task.title}"
        if task.state in ENDED_STATES:
            return f"{heading} | {self._ending(task.task_id, task.state, task.reason, first)}"
        if task.question_id:
            has_change = is_started(task) and task.queue.endswith(LANDING_QUEUE_SUFFIX)
            offer = f"\n{change_reports.how_to_try(task.task_id)}" if has_change else ""
            return f"{heading} | {self._question(task, task.question_id, first, is_listed)}{offer}"
        if task.queue.endswith(LANDING_QUEUE_SUFFIX):
            return f"{heading} | {self._landing(task)}"
        return f"{heading} | {self._progress(task, is_stalled)}"

    def in_one_line(self, task: SentTask) -> str:
        """Describe a task without its result, and without advice for its sender."""
        if task.state in ENDED_STATES:
            ending = "was rejected" if is_rejected(task) else _ENDINGS[task.state]
            state = f"{ending} {age(task.since, self._now_us)} ago, and is unread"
        elif task.question_id:
            state = "waits for an answer"
        else:
            return self.of_sent(task).splitlines()[0].removesuffix(":")
        return f"{task.task_id} | {task.title} | {state}"

    def of_task(self, task: TaskView, first: int) -> str:
        """Describe any other task, such as one whose result has been read before."""
        chain = chain_of(self._store, task.task_id)
        state = sent_state(chain)
        if state not in ENDED_STATES:
            title = self._store.handover(task.task_id).title
            return f"{task.task_id} | {title} | {state_word(state)}{_WATCH.format(task.task_id)}"
        return f"{task.task_id} | {self._ending(task.task_id, state, reason_of(chain), first)}"

    def unlanded_result(self, task_id: str) -> str:
        """Return the result of a task's agent, whose work has not landed."""
        return self._result(task_id, chain_of(self._store, task_id), 0)

    def _progress(self, task: SentTask, is_stalled: bool) -> str:
        last = chain_of(self._store, task.task_id).last
        if is_started(task) and any(map(self._is_unfinished, last.depends_on)):
            return "waits for the tasks that come first"
        handover = self._store.handover(last.task_id)
        if task.state == "leased":
            return self._at_work(task, last, handover, "has it" if is_stalled else "is working on it")
        if task.wait_reason:
            return f"waits for its {task.wait_reason}"
        recipient = "its agent to start" if is_started(task) else recipient_of(task.labels)
        lines = [f"waits for {recipient or 'a free agent'}"]
        if task.reason:
            lines += ["An attempt failed:", _excerpt(task.reason)]
        if notes := [note for note in handover.notes if note.task_id]:
            author = agent_name(notes[-1].worker, last.task_id, last.queue) or "somebody"
            lines += [f"Last note, from {author}:", _excerpt(notes[-1].text)]
        return "\n".join(lines)

    def _at_work(self, task: SentTask, last: TaskView, handover: Handover, state: str) -> str:
        text = f"{agent_name(task.worker, last.task_id, last.queue)} {state}{self._duration(last)}."
        causes = (lenient.convert(last.brief, dict, key=RETURNED) or {}).get("causes")
        if causes and causes[-1] in REASONS:
            text += f" This is a further round, because {REASONS[causes[-1]]}."
        if change := call_in(last.brief).change:
            place = (
                "the user's uncommitted files" if change.is_uncommitted else self._branches.target_of(change)
            )
            text += f" It will land in {place}."
        text += _step(handover)
        if worktree := lenient.convert(handover.checkpoint, dict, key="worktree"):
            text += f"\nIts files are in {worktree.get('path')}. Do not edit them."
        return text + _WATCH.format(task.task_id)

    def _duration(self, task: TaskView) -> str:
        return f", for {age(task.claimed_at, self._now_us)} so far" if task.claimed_at else ""

    def _is_unfinished(self, task_id: str) -> bool:
        try:
            return not chain_of(self._store, task_id).has_ended
        except NotFound:
            return False

    def _landing(self, task: SentTask) -> str:
        chain = chain_of(self._store, task.task_id)
        work = chain.tasks[-1]
        result = self._store.results(work.task_id)[-1:] if is_started(task) else []
        author = agent_name(result[0].worker, work.task_id, work.queue) if result else "its agent"
        text = f"{author} has finished, but the work has not landed."
        if is_started(task) and task.state == "leased":
            step = _step(self._store.handover(chain.last.task_id))
            text += f" It is being checked and reviewed{self._duration(chain.last)}.{step}"
        else:
            progress = Delegation(self._store, [], is_running=True).progress(task.task_id)
            text += f" It waits for {' '.join(filter(None, (progress.waits_for, progress.pull_request)))}"
        if task.reason:
            text += f"\nAn earlier attempt to land it failed:\n{_excerpt(error_excerpt(task.reason))}"
        return text + _WATCH.format(task.task_id)

    def _question(self, task: SentTask, question_id: str, first: int, is_listed: bool) -> str:
        asked = self._store.question(question_id)
        question = _excerpt(task.question or "", QUESTION_CHARS_MAX)
        if asked.subject == MISSING_WORK:
            return f"is blocked:\n{question}\n{_DECIDE.format(question_id=question_id, repair='')}"
        if asked.purpose == "problem":
            how = f"\n{relay(question_id)}" if takes_answer(asked) else ""
            return f"is blocked. Tell the user:\n{question}{how}"
        if not is_for_person(asked.purpose, asked.subject, is_delegated=asked.task_id == task.task_id):
            if asked.purpose == "dependency":
                advice = _DECIDE.format(question_id=question_id, repair=_REPAIR if is_started(task) else "")
                return f"has not started:\n{question}\n{advice}"
            return f"its agent asks:\n{question}\n{_ANSWER.format(question_id=question_id)}"
        if not is_started(task):
            return f"waits for the user's answer:\n{question}\n{ask_user(question_id)}"
        if asked.purpose == "review" and (
            review := review_in(self._store.handover(asked.task_id).checkpoint)
        ):
            question = quote(redact(asked.question))  # with a line for each fact
            question += f"\n{_excerpt(review.escalation)}" if review.escalation else ""
            if review.attempt and is_listed:  # their diffs would keep the attempts from fitting side by side
                cost = self._cost(chain_of(self._store, task.task_id))
                lines = [question, cost, *attempts.how_to_pick(task.task_id, question_id)]
                return "\n".join(["is ready to be picked:", *filter(None, lines)])
            diff = _page(task.task_id, change_reports.diff_text(review.diff), first)
            question += f"\nThe diff, which `{review.git_command}` also prints:\n{diff}"
        if asked.subject.get("action") == START_ANYWAY:
            question += f"\n{REPAIR}"
        return f"waits for the user's answer:\n{question}\n{relay(question_id)}"

    def _ending(self, task_id: str, state: str, reason: str | None, first: int) -> str:
        store = self._store
        chain = chain_of(store, task_id)
        change = call_in(chain.tasks[-1].brief).change
        if state == "done":
            lines = [self._result(task_id, chain, first)]
        else:
            ending = "failed, and is not retried again" if state == "dead" else "was cancelled"
            if chain.status is Status.REJECTED:
                ending = "was rejected"
                reason = chain.reason
            lines = [f"{ending}:\n{_excerpt(reason or 'No reason was given.')}"]
            if attempts.is_dropped(state, reason):
                lines = ["was dropped, because the user has picked another attempt."]
            if change:
                target = self._branches.target_of(change)
                lines.append(change_reports.of_unlanded(store, chain, target, self._starter.has_branch))
            if state == "dead" and is_started(chain.tasks[0]):
                lines.append("To try again, call tell. Set its `to` if another program should take over.")
            elif chain.status is Status.REJECTED and is_started(chain.tasks[0]):
                lines.append("If the user wants it reworked, call tell.")
        if change and chain.landed and not self._branches.is_checked_out(change):
            lines.append(change_reports.how_to_try(task_id))
        if change:
            lines += change_reports.of_earlier_commits(chain, self._branches.verdicts(chain))
        if not is_started(chain.tasks[0]):
            last_id = chain.tasks[-1].task_id
            checkouts = self._checkouts
            place = (
                checkouts.of_result(store, last_id) if state == "done" else checkouts.of_unfinished(last_id)
            )
            lines += filter(None, [place])
        else:
            lines += change_reports.of_models(store, chain)
            if cost := self._cost(chain):
                lines.append(f"\n{cost}")
        return "\n".join(lines)

    def _cost(self, chain: Chain[TaskView]) -> str:
        used = used_by(self._store, *(task.task_id for task in (*chain.tasks, *chain.landings)))
        dollars = f"{used.dollars} at list prices" if self._starter.has_subscription else used.dollars
        amounts = (dollars if used.usd else "", f"{used.tokens:,} tokens" if used.tokens else "")
        cost = ", ".join(filter(None, amounts))
        return cost and f"Cost of this task, in total: {cost}."

    def _result(self, task_id: str, chain: Chain[TaskView], first: int) -> str:
        store = self._store
        task = chain.tasks[-1]
        result = next(
            (submitted for submitted in reversed(store.results(task.task_id)) if submitted.ok), None
        )
        change = call_in(task.brief).change
        if result is None or (change and chain.has_expired):
            return f"{'has ended' if change else 'done'}, but its result is no longer stored"
        author = agent_name(result.worker, task.task_id, task.queue)
        if change:
            summaries = _page(task_id, change_reports.summaries(store, chain), first)
            warnings = change_reports.warnings(store, chain)
            newest = chain.landed_round
            if newest is None:
                return "\n".join([f"ended without a change. {author} wrote:", summaries, *warnings])
            heading = f"done by {author}:"
            if not chain.has_new_commit:
                heading = f"is still landed. Its follow-up ended without a change. {author} wrote:"
            verdict = self._branches.verdicts(chain)[newest.outcome]
            landing = change_reports.of_landing(store, newest, verdict)
            draft = change_reports.pull_request_draft(
                self._branches.git, verdict.moved_to or newest.outcome.into
            )
            return "\n".join([heading, summaries, *landing, *warnings, *draft])
        output = result.output
        if isinstance(output, dict) and is_started(task):
            output = output.get("answer", output)
        text = _page(task_id, output if isinstance(output, str) else json_text(output), first)
        return f"done by {author}:\n{text}{self._commit(task_id) if chain.status is Status.LANDED else ''}"

    def _commit(self, task_id: str) -> str:
        progress = Delegation(self._store, [], is_running=True, git=self._branches.git).progress(task_id)
        if progress.status != Status.LANDED:
            return f"\nIt is no longer in its branch. It {progress.reason}."
        where = " ".join(
            filter(None, (progress.commit and f"as commit {progress.commit}", progress.pull_request))
        )
        return (
            f"\nIt has landed {where}. Changed files ({progress.file_count:,}): {json_text(progress.files)}"
        )


def _step(handover: Handover) -> str:
    line = handover.progress and handover.progress.line
    return f"\nNow:\n{_excerpt(line)}" if line else ""


def _page(task_id: str, text: str, first: int) -> str:
    """Quote a part of a long text, and say how to get the next."""
    part = text[first : first + ANSWER_CHARS_MAX]
    while len(quote(part).encode()) > 2 * ANSWER_CHARS_MAX:  # clients count bytes, and cut out the middle
        part = part[: len(part) // 2]
    end = first + len(part)
    rest = f"\n[For the rest, call status with task_id {task_id} and first {end}.]" if end < len(text) else ""
    return f"{quote(part)}{rest}"


def _excerpt(text: str, chars: int = TEXT_CHARS_MAX) -> str:
    return quote(shortened(redact(text), chars))
