"""Build the `Description` of the task that a worker holds, for an agent's worker or the merge worker.

A *conversation* is a change together with those that it continues: the changes that it follows up, or the
earlier calls of its workflow.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from tessera.api.prompt_sections import bullets
from tessera.changes.assignments import Merge
from tessera.changes.change import Cause, Phase
from tessera.changes.evidence import evidence_in
from tessera.changes.lookups import continued_changes, find_change
from tessera.changes.models import Round, StoredChange
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.landing.dependencies import needed_tasks
from tessera.landing.dependencies.needed_tasks import Needed
from tessera.landing.description.description import Description, Finding
from tessera.landing.lifecycle import agent_checkpoint, attached_files, issue_messages, workflow_steps
from tessera.landing.lifecycle.commit_message import summary_of
from tessera.landing.lifecycle.held_change import held
from tessera.landing.lifecycle.prompt_text import text_of
from tessera.landing.lifecycle.work import cut, title_of
from tessera.library import Tessera
from tessera.plans.identity import SOURCE
from tessera.queue.models import Question
from tessera.repository.agent_rules.project_rules import ProjectRules
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.worker import Context

COMMENT_BYTES_MAX: Final = 20_000  # of a finding by a person or a reviewer
HEADLINE_BYTES_MAX: Final = 500  # of a failed check or a conflict
FINDING_BYTES_MAX: Final = 2_000  # of any other
FINDINGS_CHARS_MAX: Final = 60_000  # beyond this, the older findings are shortened
REPLY_BYTES_MAX: Final = 10_000
_COMMENTS: Final = (Cause.PERSON, Cause.REVIEWER, Cause.COMMENTS, Cause.PULL_REQUEST)
_FAILURES: Final = (Cause.MERGE_QUEUE, Cause.CONFLICT)
# The purposes of questions. An approval does not carry over to another round.
_GUIDANCE: Final = ("general", "session", "pull_request")
_APPROVALS: Final = ("permission", "budget", "empty_dependency")


def describe(
    context: Context, repository: Repository, worktree: Worktree, rules: ProjectRules, team_prompt: str = ""
) -> Description:
    """Describe the held task, and make its attachments readable for the processes of `worktree`.

    Args:
        context: That of the held task.
        repository: The repository in which it is done.
        worktree: Where its author or reviewer works.
        rules: The target branch's rules for the files that the work has changed so far.
        team_prompt: The author's `prompt` setting. Default: the one that its checkpoint records.
    """
    store = context.store
    subject = _subject(context)
    change = subject.change
    assignment = change.assignment
    conversation = [*continued_changes(store, change), subject]
    task_ids = [task_id for each in conversation for task_id in each.task_ids]
    handovers = [store.handover(each.task.task_id) for each in conversation]
    brief = subject.task.brief if held(context).change.source else context.lease.brief
    title = title_of(handovers[-1].title, brief) or subject.task.task_id
    notes = {note.note_id: note.text for each in handovers for note in each.notes if note.kind != "message"}
    subtasks, dependencies = _needed_tasks(context, conversation)
    return Description(
        team_prompt=team_prompt or _recorded_prompt(context, conversation),
        title=title,
        request=_request(brief, title, has_gates=repository.landing.gates),
        earlier_requests=assignment.prompts,
        corrections=change.returned.requests if change.returned else (),
        instructions=tuple(each.text for each in handovers[-1].instructions if each.text),
        messages=tuple(issue_messages.all_messages(store, task_ids)),
        answers=_answers(store, task_ids, subject),
        proof=assignment.proof,
        attachments=tuple(attached_files.provide(store, subject.task.task_id, assignment, worktree)),
        starting_point="" if assignment.is_read_only else starting_point(assignment.merge),
        notes=tuple(notes.values()),
        subtasks=subtasks,
        dependencies=dependencies,
        summaries=_summaries(conversation),
        findings=_within_limit([each for stored in conversation for each in _findings(context, stored)]),
        rules=rules,
    )


def starting_point(merge: Merge) -> str:
    """Describe how the worktree of a change with its own target differs from the checkout of its sender."""
    if not merge.target:
        return ""
    lines = [f"You start from the branch {merge.target}, in which your work lands."]
    if merge.is_uncommitted:
        lines = [
            f"You continue the user's uncommitted work, which `git diff {merge.target}` shows. Tessera"
            " applies your changes to their files, so keep their edits unless the task requires otherwise."
        ]
    if merge.subdirectory != ".":
        lines.append(f"The sender works in the subdirectory {merge.subdirectory}.")
    if merge.missing:
        lines.append(f"You lack the sender's uncommitted changes to:\n{bullets(merge.missing)}")
        lines.append("If the task needs those changes, ask. Do not recreate them.")
    if merge.ignored:
        lines.append(
            f"You lack these files of the sender, because git ignores them:\n{bullets(merge.ignored)}"
        )
        lines.append("If the task needs their content, ask. Do not guess it.")
    return "\n".join(lines)


def _subject(context: Context) -> StoredChange:
    """Return the change in which the agent works: the held one, or the call that a workflow is landing."""
    found = held(context)
    source = found.change.source
    return (find_change(context.store, source) if source else None) or found


def _request(brief: Any, title: str, *, has_gates: bool) -> str:
    if not brief:
        return ""
    # A plan's item starts with a copy of its title. Scripts may parse that line, so it stays in set-ups from
    # before the gates, and if it starts with markup, which would lose its meaning in a heading.
    is_repeated = SOURCE in brief and has_gates and title[0].isalnum()
    return text_of(brief).removeprefix(f"{title}\n\n" if is_repeated else "")


def _recorded_prompt(context: Context, conversation: Sequence[StoredChange]) -> str:
    """Return the `prompt` setting with which the author of the work under review began its conversation."""
    if held(context).change.phase is not Phase.LANDING:
        return ""
    rounds = (each for stored in reversed(conversation) for each in reversed(stored.rounds))
    checkpoints = filter(None, (agent_checkpoint.read(each.agent) for each in rounds))
    return next((saved.team_prompt for saved in checkpoints if saved.team_prompt is not None), "")


def _needed_tasks(
    context: Context, conversation: Sequence[StoredChange]
) -> tuple[tuple[Needed, ...], tuple[Needed, ...]]:
    """Return the subtasks and the dependencies of a conversation."""
    store = context.store
    lease = context.lease
    others = [each.task for each in conversation if each.task.task_id != lease.task_id]
    children = needed_tasks.outcomes_of(store, (child for task in others for child in task.children))
    required = needed_tasks.outcomes_of(store, (each for task in others for each in task.depends_on))
    return (
        tuple(needed_tasks.read(store, [*children, *lease.children])),
        tuple(needed_tasks.read(store, [*required, *lease.dependencies])),
    )


def _answers(store: Tessera, task_ids: Sequence[str], subject: StoredChange) -> tuple[Question, ...]:
    asked: list[Question] = []
    for task_id in task_ids:
        with suppress(NotFound):  # removed by retention
            asked += all_items(store.questions, task_id, limit=PAGE_MAX)
    earlier_rounds = (each for each in subject.rounds if each.number < subject.change.round)
    round_start = max((each.ended_at or "" for each in earlier_rounds), default="")

    def applies(question: Question) -> bool:
        is_of_round = question.task_id in subject.task_ids and question.asked_at >= round_start
        return question.purpose in _GUIDANCE or (question.purpose in _APPROVALS and is_of_round)

    return tuple(each for each in asked if each.answered_at and not each.withdrawn_at and applies(each))


def _summaries(conversation: Sequence[StoredChange]) -> tuple[str, ...]:
    """Return what the author has said of the earlier rounds that began with new work."""
    subject = conversation[-1]
    current = (subject.change.change_id, subject.change.round)
    summaries = [
        summary_of(_answer_in(each))
        for stored in conversation
        for each in stored.rounds
        if _cause_of(stored, each.number) is None and (stored.change.change_id, each.number) != current
    ]
    replies = {summary_of(_answer_in(each)) for stored in conversation for each in stored.rounds}
    returned = subject.change.returned
    if returned and returned.summary not in replies:  # retention has removed the first round
        summaries.insert(0, returned.summary)
    return tuple(dict.fromkeys(filter(None, summaries)))


def _findings(context: Context, stored: StoredChange) -> Iterator[Finding]:
    """Yield the findings of a change's finished rounds."""
    change = stored.change
    reasons = {each.number + 1: each.why or "" for each in stored.rounds}
    if change.returned:
        reasons[change.round] = change.returned.why
    is_held = stored.task.task_id == context.lease.task_id
    is_unfinished = is_held and change.phase is not Phase.LANDING
    for each in stored.rounds:
        cause = _cause_of(stored, each.number)
        if cause is None or (is_unfinished and each.number == change.round):
            continue
        text = _finding_text(cause, reasons.get(each.number, ""))
        reply = cut(_answer_in(each).strip(), REPLY_BYTES_MAX)
        yield Finding(cause, text, reply, evidence_in(_landing_of(context, stored, each)).compared)


def _cause_of(stored: StoredChange, number: int) -> str | None:
    """Return why a change had the round with this number, or None for the first round of new work."""
    change = stored.change
    causes = change.returned.causes if change.returned else ()
    index = len(causes) - 1 - (change.round - number)  # the last cause is that of the current round
    return causes[index] if 0 <= index < len(causes) else None


def _finding_text(cause: str, why: str) -> str:
    if cause == Cause.REDO:
        return ""
    if cause in _FAILURES:
        return cut(why.partition("\n")[0], HEADLINE_BYTES_MAX)
    return cut(why, COMMENT_BYTES_MAX if cause in _COMMENTS else FINDING_BYTES_MAX)


def _landing_of(context: Context, stored: StoredChange, of_round: Round) -> Any:
    """Return the merge worker's checkpoint for a round."""
    store = context.store
    task_id = context.lease.task_id
    if not stored.change.assignment.keeps_branch:
        is_current = stored.task.task_id == task_id and of_round.number == stored.change.round
        return store.handover(task_id).checkpoint if is_current else of_round.landing
    landing = workflow_steps.landing_of(store, stored.change.change_id)
    if landing and landing.task.task_id == task_id:
        return store.handover(task_id).checkpoint
    return landing.rounds[-1].landing if landing and landing.rounds else None


def _answer_in(of_round: Round) -> str:
    return str(of_round.output.get("answer") or "") if isinstance(of_round.output, dict) else ""


def _within_limit(findings: Sequence[Finding]) -> tuple[Finding, ...]:
    """Shorten the older findings and their replies, once the newer ones have used up the room."""
    kept: list[Finding] = []
    room = FINDINGS_CHARS_MAX
    for finding in reversed(findings):
        room -= len(finding.text) + len(finding.reply)
        text = cut(finding.text, HEADLINE_BYTES_MAX)
        shortened = replace(finding, text=text, reply=cut(finding.reply, HEADLINE_BYTES_MAX))
        kept.append(finding if room >= 0 else shortened)
    return tuple(reversed(kept))
