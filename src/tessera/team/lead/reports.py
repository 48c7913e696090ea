"""Describe delegated tasks to their sender. What other agents wrote is quoted, and attributed.

`is_started` is true if Tessera starts an agent for the task. A task's *handover* has its notes, progress and
checkpoint.
"""

from __future__ import annotations

from typing import Final

from tessera.api.untrusted import quote
from tessera.changes.change import REASONS, Ending, Phase
from tessera.changes.git_history.branches import Branches
from tessera.changes.lookups import checkpoint_of, find_change, latest_output, predecessors
from tessera.changes.models import StoredChange
from tessera.changes.problems import takes_answer
from tessera.changes.reviews.verdicts import review_in
from tessera.changes.usage import used_by
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.error_causes import error_excerpt
from tessera.core.purposes import MISSING_WORK, is_for_person
from tessera.core.redaction import redact
from tessera.core.states import ENDED_STATES, state_word
from tessera.core.task_addresses import agent_name, recipient_of
from tessera.core.text.safe_text import shortened
from tessera.models import Handover, SentTask, TaskView
from tessera.monitoring.attention import age
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead import attempts, change_reports
from tessera.team.lead.blocking_delegation import ANSWER_CHARS_MAX, TEXT_CHARS_MAX, ask_user, reason_of
from tessera.team.lead.new_tasks import is_started, merge_of
from tessera.team.started.records import REPAIR, START_ANYWAY, relay

QUESTION_CHARS_MAX: Final = 6_000
_ANSWER: Final = (
    "If you know, call answer with question_id {question_id}. If only the user can decide, ask them to run: "
    "tessera answer"
)
_DECIDE: Final = (
    'Decide: cancel this task, or start it anyway with answer "run" to question_id {question_id}.{repair}'
)
_PROOF: Final = (
    "Call answer with question_id {question_id} and one of those answers. If the change is at fault instead,"
    " call tell."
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
        found = find_change(self._store, task.task_id)
        if task.state in ENDED_STATES:
            return f"{heading} | {self._ending(self._store.task(task.task_id), found, first)}"
        is_landing = found is not None and found.change.phase is Phase.LANDING
        if task.question_id:
            question = self._question(task, task.question_id, first, is_listed)
            offer = f"\n{change_reports.how_to_try(task.task_id)}" if is_landing else ""
            return f"{heading} | {question}{offer}"
        if found and is_landing:
            return f"{heading} | {self._landing(found)}"
        return f"{heading} | {self._progress(task, found, is_stalled)}"

    def in_one_line(self, task: SentTask) -> str:
        """Describe a task without its result, and without advice for its sender."""
        if task.state in ENDED_STATES:
            found = find_change(self._store, task.task_id)
            is_rejected = found is not None and found.change.ending is Ending.REJECTED
            ending = "was rejected" if is_rejected else _ENDINGS[task.state]
            state = f"{ending} {age(task.since, self._now_us)} ago, and is unread"
        elif task.question_id:
            state = "waits for an answer"
        else:
            return self.of_sent(task).splitlines()[0].removesuffix(":")
        return f"{task.task_id} | {task.title} | {state}"

    def of_task(self, task: TaskView, first: int) -> str:
        """Describe any other task, such as one whose result has been read before."""
        if task.state not in ENDED_STATES:
            title = self._store.handover(task.task_id).title
            return f"{task.task_id} | {title} | {state_word(task.state)}{_WATCH.format(task.task_id)}"
        return f"{task.task_id} | {self._ending(task, find_change(self._store, task.task_id), first)}"

    def unlanded_result(self, task_id: str) -> str:
        """Return the result of a task's agent, whose work has not landed."""
        found = self._store.code_change(task_id)
        return f"done by {_author(found)}:\n{_page(task_id, change_reports.summary(self._store, found), 0)}"

    def _progress(self, task: SentTask, found: StoredChange | None, is_stalled: bool) -> str:
        if is_started(task) and task.wait_reason == "dependencies":
            return "waits for the tasks that come first"
        handover = self._store.handover(task.task_id)
        if task.state == "leased":
            return self._at_work(task, found, handover, "has it" if is_stalled else "is working on it")
        if task.wait_reason:
            return f"waits for its {task.wait_reason}"
        recipient = "its agent to start" if is_started(task) else recipient_of(task.labels)
        lines = [f"waits for {recipient or 'a free agent'}"]
        if task.reason:
            lines += ["An attempt failed:", _excerpt(task.reason)]
        if notes := [note for note in handover.notes if note.task_id]:
            author = agent_name(notes[-1].worker, task.task_id, task.queue) or "somebody"
            lines += [f"Last note, from {author}:", _excerpt(notes[-1].text)]
        return "\n".join(lines)

    def _at_work(self, task: SentTask, found: StoredChange | None, handover: Handover, state: str) -> str:
        duration = self._duration(found.task if found else self._store.task(task.task_id))
        text = f"{agent_name(task.worker, task.task_id, task.queue)} {state}{duration}."
        returned = found.change.returned if found else None
        if returned and returned.cause in REASONS:
            text += f" This is a further round, because {REASONS[returned.cause]}."
        if merge := merge_of(found):
            place = (
                "the user's uncommitted files" if merge.is_uncommitted else self._branches.target_of(merge)
            )
            text += f" It will land in {place}."
        text += _step(handover)
        if worktree := lenient.convert(handover.checkpoint, dict, key="worktree"):
            text += f"\nIts files are in {worktree.get('path')}. Do not edit them."
        return text + _WATCH.format(task.task_id)

    def _duration(self, task: TaskView) -> str:
        return f", for {age(task.claimed_at, self._now_us)} so far" if task.claimed_at else ""

    def _landing(self, found: StoredChange) -> str:
        task = found.task
        saved = checkpoint_of(found)
        text = f"{_author(found)} has finished, but the work has not landed."
        if task.state == "leased":
            step = _step(self._store.handover(task.task_id))
            text += f" It is being checked and reviewed{self._duration(task)}.{step}"
        else:
            link = saved.pull_request.record.link if saved.pull_request else None
            text += f" It waits for {saved.pull_request_waits_for or 'the merge queue'} {link or ''}".rstrip()
        if task.last_error:
            text += f"\nAn earlier attempt to land it failed:\n{_excerpt(error_excerpt(task.last_error))}"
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
            if asked.purpose == "proof":
                advice = _PROOF.format(question_id=question_id)
                return f"needs your decision about its proof:\n{quote(redact(asked.question))}\n{advice}"
            return f"its agent asks:\n{question}\n{_ANSWER.format(question_id=question_id)}"
        if not is_started(task):
            return f"waits for the user's answer:\n{question}\n{ask_user(question_id)}"
        if asked.purpose == "review" and (
            review := review_in(self._store.handover(asked.task_id).checkpoint)
        ):
            question = quote(redact(asked.question))  # with a line for each fact
            question += f"\n{_excerpt(review.escalation)}" if review.escalation else ""
            if review.attempt and is_listed:  # their diffs would keep the attempts from fitting side by side
                cost = self._cost(self._store.code_change(task.task_id))
                lines = [question, cost, *attempts.how_to_pick(task.task_id, question_id)]
                return "\n".join(["is ready to be picked:", *filter(None, lines)])
            diff = _page(task.task_id, change_reports.diff_text(review.diff), first)
            question += f"\nThe diff, which `{review.git_command}` also prints:\n{diff}"
        if asked.subject.get("action") == START_ANYWAY:
            question += f"\n{REPAIR}"
        return f"waits for the user's answer:\n{question}\n{relay(question_id)}"

    def _ending(self, task: TaskView, found: StoredChange | None, first: int) -> str:
        store = self._store
        merge = merge_of(found)
        earlier = predecessors(store, found) if found and merge else []
        commits = [
            (each.change.landed, self._branches.verdict(each)) for each in earlier if each.change.landed
        ]
        if task.state != "done":
            lines = self._failure(task, found)
        elif found and merge:
            lines = self._delivery(found, first, has_earlier_commit=bool(commits))
        else:
            lines = [self._answer(task, first)]
        lines += change_reports.of_earlier_commits(commits)
        if found and found.change.followed_by:
            lines.append(f"The work continues as task {found.change.followed_by}.")
        if found and is_started(task):
            lines += change_reports.of_models(found)
            if cost := self._cost(found):
                lines.append(f"\n{cost}")
        elif task.state == "done":
            lines += filter(None, [self._checkouts.of_result(store, task.task_id)])
        else:
            lines += filter(None, [self._checkouts.of_unfinished(task.task_id)])
        return "\n".join(lines)

    def _failure(self, task: TaskView, found: StoredChange | None) -> list[str]:
        """Describe a task that has failed, or was rejected or cancelled."""
        ending = found.change.ending if found else None
        reason = _excerpt(reason_of(task) or "No reason was given.")
        advice = ""
        if ending is Ending.DROPPED:
            lines = ["was dropped, because the user has picked another attempt."]
        elif ending is Ending.REJECTED:
            lines = [f"was rejected:\n{reason}"]
            advice = "If the user wants it reworked, call tell."
        elif task.state == "dead":
            lines = [f"failed, and is not retried again:\n{reason}"]
            advice = "To try again, call tell. Set its `to` if another program should take over."
        else:
            lines = [f"was cancelled:\n{reason}"]
        if found and (merge := merge_of(found)):
            target = self._branches.target_of(merge)
            lines.append(change_reports.of_unlanded(found, target, self._starter.has_branch))
        return [*lines, advice] if advice and is_started(task) else lines

    def _cost(self, found: StoredChange) -> str:
        used = used_by(self._store, *found.task_ids)
        dollars = f"{used.dollars} at list prices" if self._starter.has_subscription else used.dollars
        amounts = (dollars if used.usd else "", f"{used.tokens:,} tokens" if used.tokens else "")
        cost = ", ".join(filter(None, amounts))
        return cost and f"Cost of this task, in total: {cost}."

    def _delivery(self, found: StoredChange, first: int, *, has_earlier_commit: bool) -> list[str]:
        """Describe a change that has landed, or had nothing to land."""
        task_id = found.task.task_id
        warnings = change_reports.warnings(found)
        landed = found.change.landed
        if landed is None:
            subject = "is still landed. Its follow-up ended" if has_earlier_commit else "ended"
            answer = _page(task_id, str(latest_output(found).get("answer") or ""), first)
            lost = change_reports.of_lost_work(found)
            return [f"{subject} without a change. {_author(found)} wrote:", answer, *lost, *warnings]
        verdict = self._branches.verdict(found)
        summary = _page(task_id, change_reports.summary(self._store, found), first)
        lines = [f"done by {_author(found)}:", summary]
        lines += change_reports.of_landing(found, landed, verdict)
        lines += change_reports.of_later_losses(self._store, found)
        lines += warnings
        lines += change_reports.pull_request_draft(self._branches.git, verdict.moved_to or landed.into)
        if not self._branches.is_checked_out(found.change.assignment.merge):
            lines.append(change_reports.how_to_try(task_id))
        return lines

    def _answer(self, task: TaskView, first: int) -> str:
        result = next((each for each in reversed(self._store.results(task.task_id)) if each.ok), None)
        if result is None:
            return "done, but its result is no longer stored"
        output = result.output
        if isinstance(output, dict) and is_started(task):
            output = output.get("answer", output)
        text = _page(task.task_id, output if isinstance(output, str) else json_text(output), first)
        return f"done by {agent_name(result.worker, task.task_id, task.queue)}:\n{text}"


def _author(found: StoredChange) -> str:
    """Return the name of the agent that has last worked on a change."""
    last = next((each for each in reversed(found.rounds) if each.worker), None)
    return agent_name(last.worker, last.task_id, found.task.queue) if last else "its agent"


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
