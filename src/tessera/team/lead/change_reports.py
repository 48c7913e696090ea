"""Describe what has become of a lead's change: its commits and pull request, or else where its work is.

The *lead* is the agent that delegated the change. A *round* is one pass of an agent over the work. `Landed`
is the merge worker's result, and a `Verdict` says whether that commit is still in the user's branch.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

from tessera.api.untrusted import quote
from tessera.changes.assignments import Merge, assignment_in
from tessera.changes.evidence import evidence_in
from tessera.changes.git_history import reflog
from tessera.changes.git_history.landed import Verdict
from tessera.changes.git_history.reader import HEADS, Reader, Unreadable
from tessera.changes.lookups import find_change, latest_output
from tessera.changes.models import StoredChange
from tessera.changes.reviews.diffs import Diff
from tessera.changes.reviews.display import revealed
from tessera.changes.reviews.verdicts import COMMIT_CHARS_SHOWN
from tessera.changes.stored import DROPPED_BY, NOT_INSTALLED, WARNINGS, Advance, Checkpoint, Landed
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.core.redaction import redact
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.team.lead.blocking_delegation import TEXT_CHARS_MAX

FILES_SHOWN_MAX: Final = 20
TESTS_SHOWN_MAX: Final = 5
WARNINGS_CHARS_MAX: Final = 2_000
DESCRIPTION_CHARS_MAX: Final = 2_500
_LOG_FORMAT: Final = "--format=%s%x00%b%x00%(trailers)"


def summary(store: Tessera, found: StoredChange) -> str:
    """Return what a change's agents say about it as a whole. Replies and replaced summaries are left out."""
    from tessera.landing.lifecycle import commit_message  # imported lazily: it loads the worker

    submitted = [each for each in found.rounds if isinstance(each.output, dict)]
    parts = commit_message.contributions(store, found, submitted[-1]) if submitted else []
    return "\n\n".join(filter(None, commit_message.standing_summaries(parts)))


def of_lost_work(found: StoredChange) -> Iterator[str]:
    """Yield what a change that has ended with nothing to land has dropped in a conflict."""
    dropped = evidence_in(found.rounds[-1].landing).compared.dropped if found.rounds else ()
    if texts := "\n".join(each.text for each in dropped):
        yield f"Its work has not landed. Tell the user:\n{quote(texts)}"


def of_later_losses(store: Tessera, found: StoredChange) -> Iterator[str]:
    """Yield which of a landed change's work later changes have dropped in a conflict."""
    notes = all_items(store.notes, task_id=found.task.task_id, limit=PAGE_MAX)
    if texts := "\n".join(note.text for note in notes if (note.subject or "").startswith(DROPPED_BY)):
        yield f"Some of this work is gone. Tell the user:\n{quote(shortened(texts, WARNINGS_CHARS_MAX))}"


def _outputs(found: StoredChange) -> list[dict[str, Any]]:
    return [each.output for each in found.rounds if isinstance(each.output, dict)]


def _landing_of(found: StoredChange) -> Checkpoint:
    """Return the merge worker's last checkpoint of a delivered change."""
    saved = lenient.convert(found.rounds[-1].landing, Checkpoint) if found.rounds else None
    return saved or Checkpoint()


def of_landing(found: StoredChange, landed: Landed, verdict: Verdict) -> Iterator[str]:
    """Yield the lines that describe a change's commit, its files, its check and its review."""
    output = latest_output(found)
    files = output.get("files", [])
    count = output.get("file_count", len(files))
    saved = _landing_of(found)
    if saved.advance and saved.advance.commit == landed.landed and saved.advance.file_count is not None:
        files = saved.advance.files
        count = saved.advance.file_count
    yield whereabouts(landed, verdict)
    if landed.pull_request:
        yield f"Its pull request is {landed.pull_request}"
    others = " and others" if count > FILES_SHOWN_MAX else ""
    yield f"Changed files ({count:,}): {json_text(files[:FILES_SHOWN_MAX])}{others}"
    if landed.dependency_files and verdict.commit:
        yield f"It changes dependencies, in {json_text(landed.dependency_files)}. {NOT_INSTALLED}"
    yield from _of_check(saved.advance)
    yield from _of_evidence(landed, saved)
    review = saved.review
    if review and review.approvers:
        yield f"Approved by {' and '.join(review.approvers)}."
    else:
        yield f"Not reviewed. {saved.why_unreviewed}".strip()
    if review and review.approval_comment:
        yield f"The user's comment on their approval:\n{quote(review.approval_comment)}"
    if review and review.verdict and review.verdict.has_reasons:
        comments = (f"{remark.place}: {remark.text}" for remark in review.verdict.comments)
        remarks = " ".join([review.verdict.comment, *comments])
        yield f"The reviewer agent's remarks:\n{quote(shortened(remarks, TEXT_CHARS_MAX))}"
    if tests := "\n".join(
        f"{remark.reason}: {remark.place}" for remark in landed.worth_reading[:TESTS_SHOWN_MAX]
    ):
        yield f"Worth the user's attention:\n{quote(tests)}"


def _of_check(advance: Advance | None) -> Iterator[str]:
    if not (advance and advance.check):
        yield "It is unchecked: Tessera ran no tests on it."
        return
    tested = advance.tested
    ending = tested.result.removeprefix("passed") + (tested.summary and f": {tested.summary}")
    yield f"It passed the check `{advance.check}`{ending}."
    if gaps := "\n".join(tested.gaps):
        yield f"What the check does not show. Tell the user:\n{quote(gaps)}"


def _of_evidence(landed: Landed, saved: Checkpoint) -> Iterator[str]:
    if landed.evidence:
        yield f"Evidence: {landed.evidence}. Tell the user."
    if saved.proof:
        yield f"Its proof:\n{quote(saved.proof.command)}"
    if remarks := "\n".join(landed.remarks):
        yield f"What git shows about its rounds. Tell the user:\n{quote(remarks)}"


def of_whole_job(store: Tessera, task_id: str) -> list[str]:
    """Return the notes on a landed change's check that are the same for the other changes of its job."""
    found = find_change(store, task_id)
    advance = _landing_of(found).advance if found and found.change.landed else None
    if not (advance and advance.check):
        return []
    notes = [f"For every change of this job. Tell the user:\n{quote(gap)}" for gap in advance.tested.standing]
    if commands := "\n".join(advance.tested.uncovered):
        notes.append(f"CI also has these, which the check does not cover. Tell the user:\n{quote(commands)}")
    return notes


def whereabouts(landed: Landed, verdict: Verdict) -> str:
    """Return a sentence on where a landed commit is now."""
    branch = verdict.moved_to or landed.into
    if landed.is_uncommitted and not verdict.commit:
        return f"It is no longer in the user's files. It {verdict.detail}."
    if landed.is_uncommitted:
        return f"It was applied to the user's files, uncommitted. To undo it: {landed.undo}"
    if verdict.commit:
        return f"It has landed in {branch} as commit {verdict.commit[:COMMIT_CHARS_SHOWN]}."
    if verdict.may_be_edited:
        return f"Its commit was rewritten. It {verdict.detail}."
    return f"It is no longer in {branch}. It {verdict.detail}."


def of_earlier_commits(verdicts: Sequence[tuple[Landed, Verdict]]) -> Iterator[str]:
    """Yield lines on the commits of the changes that a task follows up, given the oldest first."""
    earlier = [verdict for _, verdict in verdicts]
    if undo := [landed.undo for landed, verdict in verdicts if landed.undo and verdict.commit]:
        yield "Earlier rounds were applied too. To undo them, newest first:"
        yield from reversed(undo)
    elif commits := ", ".join(each.commit[:COMMIT_CHARS_SHOWN] for each in earlier if each.commit):
        yield f"Earlier commits of this task, which have landed: {commits}."
    yield from (f"An earlier commit of this task {each.detail}." for each in earlier if not each.commit)


def of_models(found: StoredChange) -> Iterator[str]:
    """Yield a line on the models that ran a task, if its lead has chosen one. A fallback may have another."""
    if chosen := assignment_in(found.task.brief, found.task.kind).model:
        saved = (lenient.convert(each, Checkpoint) for each in _agent_checkpoints(found))
        names = (
            f"{checkpoint.model or 'its default'} ({checkpoint.program})"
            for checkpoint in saved
            if checkpoint and checkpoint.program
        )
        if ran := ", then ".join(dict.fromkeys(names)):
            yield f"The model that ran: {ran}. You chose {chosen}."


def _agent_checkpoints(found: StoredChange) -> list[Any]:
    """Return the checkpoints that may be an agent's, oldest first."""
    return [*(each.agent for each in found.rounds), found.checkpoint]


def warnings(found: StoredChange) -> Iterator[str]:
    """Yield what went wrong while the work was committed, such as discarded files."""
    texts = (text for output in _outputs(found) for text in output.get(WARNINGS, ()))
    if text := "\n".join(dict.fromkeys(texts)):
        yield f"Warnings. Tell the user if they matter:\n{quote(shortened(text, WARNINGS_CHARS_MAX))}"


def of_unlanded(found: StoredChange, target: str | None, has_branch: Callable[[str], bool]) -> str:
    """Return where the work of a failed, rejected or cancelled change is."""
    worktrees = (lenient.convert(each, dict, key="worktree") for each in reversed(_agent_checkpoints(found)))
    branches = [worktree.get("branch") for worktree in worktrees if worktree]
    work = found.change.work
    for branch in [work and work.branch, *branches]:
        if branch and has_branch(branch):
            command = shlex.join(["git", "diff", f"{target}...{branch}"])
            offer = how_to_try(found.change.change_id)
            return f"This work has not landed. It is on the branch {branch}: {command}\n{offer}"
    return "This work has not landed, and no branch has it."


def of_leftovers(merge: Merge | None) -> str:
    """Return which branches a change that has just been cancelled leaves. Its agent may still be stopping."""
    if merge is None:
        return ""
    own = f" The branch {merge.target} stays too, without this work." if merge.base else ""
    return f"Any work stays on a branch, which status with its task_id names.{own} The user may delete them."


def how_to_try(task_id: str) -> str:
    """Return a sentence on running a change that the user's checkout does not have."""
    return f'Offer the user to run it, with its dependencies: cd "$(tessera try {shlex.quote(task_id)})"'


def diff_text(diff: Diff) -> str:
    """Return a diff as text, with invisible characters revealed."""
    files = (
        f"{'; '.join([f'--- {file.path}', *file.remarks])}\n{file.patch}".splitlines() for file in diff.files
    )
    return redact(
        "\n".join([*(revealed(line) for lines in files for line in lines), diff.truncation]).strip()
    )


def pull_request_draft(git: Reader | None, branch: str) -> Iterator[str]:
    """Yield a title and a description that cover all commits of `branch`, if Tessera has created it."""
    with suppress(Unreadable):
        if git and (origin := reflog.origin_of(git, branch)):
            log = ("log", "-z", "--first-parent", "--reverse", "--ignore-missing", _LOG_FORMAT)
            fields = git.fields(*log, HEADS + branch, f"^{origin.commit}", f"^{HEADS}{origin.base}", "--")
            commits = [_commit_message(*fields[start : start + 3]) for start in range(0, len(fields), 3)]
            if commits:
                yield from _draft_lines(branch, origin.base, commits)


def _commit_message(subject: str, body: str, trailers: str) -> tuple[str, str]:
    body = body.rstrip().removesuffix(trailers.rstrip()).strip()
    if re.match(r"Merge tessera\S+$", subject):  # the task's own message follows
        subject, _, body = body.partition("\n")
    return subject, body.strip()


def _draft_lines(branch: str, base: str, commits: list[tuple[str, str]]) -> Iterator[str]:
    (title, first), *others = commits
    description = "\n\n".join([first, *(f"**{subject}**\n\n{body}".strip() for subject, body in others)])
    text = f"Title: {title}\n\n{shortened(description.strip(), DESCRIPTION_CHARS_MAX)}"
    yield (
        f"Tessera does not push. If the user wants a pull request into {base}, push the branch"
        f" {shlex.quote(branch)}, and open or update it with your own tools. Add the test results to this:"
    )
    yield quote(text.strip())
