"""Describe delegated tasks to their sender. What other agents wrote is quoted, and attributed."""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.purposes import is_for_person
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import recipient_of
from tessera.core.text.safe_text import shortened
from tessera.features.user_tasks.chains import Chain, Status
from tessera.features.user_tasks.names import LANDING_QUEUE_SUFFIX
from tessera.library import Tessera
from tessera.library.briefing.untrusted import quote
from tessera.library.user_tasks.usage import used_by
from tessera.mcp.delegation import ANSWER_CHARS_MAX, TEXT_CHARS_MAX, Delegation, ask_user, chain_of
from tessera.models import SentTask, TaskView
from tessera.team.delegation.rounds import reason_of, state_of
from tessera.team.delegation.started_tasks import is_started

QUESTION_CHARS_MAX: Final = 3_000
_ANSWER: Final = (
    "If you know, call answer with question_id {question_id}. If only the user can decide, ask them to run: "
    "tessera answer"
)


def of_sent(store: Tessera, task: SentTask, first: int = 0) -> str:
    """Describe a task that is on its sender's list. A result is shown from the character `first`."""
    heading = f"{task.task_id} | {task.title}"
    if task.state in ENDED_STATES:
        return f"{heading} | {_ending(store, task.task_id, task.state, task.reason, first)}"
    if task.question_id:
        return f"{heading} | {_question(store, task.question_id, task.question or '')}"
    if task.queue.endswith(LANDING_QUEUE_SUFFIX):
        progress = Delegation(store, [], is_running=True).progress(task.task_id)
        awaited = " ".join(filter(None, (progress.waits_for, progress.pull_request)))
        return f"{heading} | its agent has finished, but the work has not landed. It waits for {awaited}"
    handover = store.handover(chain_of(store, task.task_id).last.task_id)
    if task.state == "leased":
        progress_line = handover.progress and handover.progress.line
        line = f": {shortened(progress_line, TEXT_CHARS_MAX)}" if progress_line else ""
        return f"{heading} | {_short_name(task.worker or '', task)} is working on it{line}"
    if task.wait_reason:
        return f"{heading} | waits for its {task.wait_reason}"
    recipient = "its agent to start" if is_started(task) else recipient_of(task.labels)
    lines = [f"{heading} | waits for {recipient or 'a free agent'}"]
    if task.reason:
        lines += ["An attempt failed:", _excerpt(task.reason)]
    if notes := [note for note in handover.notes if note.task_id]:
        lines += [f"Last note, from {notes[-1].worker or 'somebody'}:", _excerpt(notes[-1].text)]
    return "\n".join(lines)


def of_task(store: Tessera, task: TaskView, first: int) -> str:
    """Describe any other task, such as one whose result has been read before."""
    chain = chain_of(store, task.task_id)
    state = state_of(chain)
    if state not in ENDED_STATES:
        return f"{task.task_id} | {state}"
    return f"{task.task_id} | {_ending(store, task.task_id, state, reason_of(chain), first)}"


def unlanded_result(store: Tessera, task_id: str) -> str:
    """Return the result of a task's agent, whose work has not landed."""
    return _result(store, task_id, chain_of(store, task_id), 0)


def _question(store: Tessera, question_id: str, text: str) -> str:
    asked = store.question(question_id)
    if asked.purpose == "problem":
        return f"is blocked. Tell the user:\n{_excerpt(text, QUESTION_CHARS_MAX)}"
    question = _excerpt(text, QUESTION_CHARS_MAX)
    if is_for_person(asked.purpose, asked.subject):
        return f"waits for the user's answer:\n{question}\n{ask_user(question_id)}"
    return f"its agent asks:\n{question}\n{_ANSWER.format(question_id=question_id)}"


def _ending(store: Tessera, task_id: str, state: str, reason: str | None, first: int) -> str:
    chain = chain_of(store, task_id)
    if state == "done":
        text = _result(store, task_id, chain, first)
    else:
        cause = _excerpt(reason or "No reason was given.")
        text = f"{'failed, and is not retried again' if state == 'dead' else 'was cancelled'}:\n{cause}"
    if not is_started(chain.tasks[0]):
        return text
    used = used_by(store, *(task.task_id for task in (*chain.tasks, *chain.landings)))
    amounts = (used.dollars if used.usd else "", f"{used.tokens:,} tokens" if used.tokens else "")
    cost = ", ".join(filter(None, amounts))
    return f"{text}\n\nCost of this task, in total: {cost}." if cost else text


def _excerpt(text: str, chars: int = TEXT_CHARS_MAX) -> str:
    return quote(shortened(redact(text), chars))


def _result(store: Tessera, task_id: str, chain: Chain[TaskView], first: int) -> str:
    task = chain.tasks[-1]
    result = next((each for each in reversed(store.results(task.task_id)) if each.ok), None)
    if result is None:
        return "done, but its result is no longer stored"
    output = result.output
    if isinstance(output, dict) and is_started(task):
        output = output.get("answer", output)
    text = output if isinstance(output, str) else json_text(output)
    part = text[first : first + ANSWER_CHARS_MAX]
    while len(quote(part).encode()) > 2 * ANSWER_CHARS_MAX:  # clients count bytes, and cut out the middle
        part = part[: len(part) // 2]
    end = first + len(part)
    rest = f"\n[For the rest, call status with task_id {task_id} and first {end}.]" if end < len(text) else ""
    author = _short_name(result.worker, task)
    return f"done by {author}:\n{quote(part)}{rest}{_landing(store, task_id, chain)}"


def _landing(store: Tessera, task_id: str, chain: Chain[TaskView]) -> str:
    if chain.status is not Status.LANDED:
        return ""
    progress = Delegation(store, [], is_running=True).progress(task_id)
    where = " ".join(
        filter(None, (progress.commit and f"as commit {progress.commit}", progress.pull_request))
    )
    return f"\nIt has landed {where}. Changed files ({progress.file_count:,}): {json_text(progress.files)}"


def _short_name(worker: str, task: SentTask | TaskView) -> str:
    """Drop the machine and directory from the name of a started agent, which are the sender's own."""
    return worker.partition("@")[0] if is_started(task) else worker
