"""Describe what has become of a lead's change: its commits and pull request, or else where its work is.

The *lead* is the agent that delegated the change. The change's `Chain` has its *rounds* (a task for each pass
of an agent) and its *landings* (the tasks that merge them). `Landed` is a landing's result, and a `Verdict`
says whether that commit is still in the user's branch.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from tessera.api.untrusted import quote
from tessera.changes.calls import call_in
from tessera.changes.chains import Chain, LandedRound
from tessera.changes.git_history import reflog
from tessera.changes.git_history.landed import Verdict
from tessera.changes.git_history.reader import HEADS, Reader, Unreadable
from tessera.changes.lookups import chain_of, checkpoint_of, output_of
from tessera.changes.reviews.diffs import Diff
from tessera.changes.reviews.display import revealed
from tessera.changes.reviews.verdicts import COMMIT_CHARS_SHOWN
from tessera.changes.stored import NOT_INSTALLED, WARNINGS, Advance, Checkpoint, Landed
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.redaction import redact
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.models import TaskView
from tessera.team.lead.blocking_delegation import TEXT_CHARS_MAX

FILES_SHOWN_MAX: Final = 20
TESTS_SHOWN_MAX: Final = 5
WARNINGS_CHARS_MAX: Final = 2_000
DESCRIPTION_CHARS_MAX: Final = 2_500
_LOG_FORMAT: Final = "--format=%s%x00%b%x00%(trailers)"


def summaries(store: Tessera, chain: Chain[TaskView]) -> str:
    """Return the agents' final messages on the newest commit's work. A repair describes only itself."""
    answers = (str(output_of(store, task_id).get("answer") or "") for task_id in _rounds(store, chain))
    return "\n\n".join(dict.fromkeys(filter(None, answers)))


def _rounds(store: Tessera, chain: Chain[TaskView]) -> list[str]:
    """Return the ids of the rounds that have worked on the newest commit."""
    earlier = [landed.task.task_id for landed in chain.landed_rounds if landed.landing != chain.landing]
    task_ids = [task.task_id for task in chain.tasks]
    return task_ids[task_ids.index(earlier[-1]) + 1 :] if earlier and earlier[-1] in task_ids else task_ids


def of_landing(store: Tessera, newest: LandedRound[TaskView], verdict: Verdict) -> Iterator[str]:
    """Yield the lines that describe the newest commit, its files, its check and its review."""
    landed = newest.outcome
    output = output_of(store, newest.task.task_id)
    files = output.get("files", [])
    count = output.get("file_count", len(files))
    saved = checkpoint_of(store, newest.landing.task_id)
    if saved.advance and saved.advance.commit == landed.landed and saved.advance.file_count is not None:
        files = saved.advance.files
        count = saved.advance.file_count
    yield whereabouts(landed, verdict)
    yield f"Changed files ({count:,}): {json_text(files[:FILES_SHOWN_MAX])}"
    if landed.dependency_files and verdict.commit:
        yield f"It changes dependencies, in {json_text(landed.dependency_files)}. {NOT_INSTALLED}"
    yield from _of_check(saved.advance)
    review = saved.review
    if review and review.approvers:
        yield f"Approved by {' and '.join(review.approvers)}."
    else:
        yield f"Not reviewed. {saved.why_unreviewed}".strip()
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


def uncovered(store: Tessera, task_id: str) -> str:
    """Return a note on what CI runs, but the check of a landed change has not, or ""."""
    newest = chain_of(store, task_id).landed_round
    advance = checkpoint_of(store, newest.landing.task_id).advance if newest else None
    commands = "\n".join(advance.tested.uncovered) if advance and advance.check else ""
    return (
        commands and f"CI also has these, which the check does not cover. Tell the user:\n{quote(commands)}"
    )


def whereabouts(landed: Landed, verdict: Verdict) -> str:
    """Return a sentence on where a landed commit is now."""
    branch = verdict.moved_to or landed.into
    if landed.is_uncommitted:
        return f"It was applied to the user's files, uncommitted. To undo it: {landed.undo}"
    if verdict.commit:
        return f"It has landed in {branch} as commit {verdict.commit[:COMMIT_CHARS_SHOWN]}."
    if verdict.may_be_edited:
        return f"Its commit was rewritten. It {verdict.detail}."
    return f"It is no longer in {branch}. It {verdict.detail}."


def of_earlier_commits(chain: Chain[TaskView], verdicts: dict[Landed, Verdict]) -> Iterator[str]:
    """Yield lines on the commits of earlier rounds, if there are any."""
    earlier = [verdict for landed, verdict in verdicts.items() if landed != chain.landed]
    if undo := [each.undo for each in verdicts if each.undo and each != chain.landed]:
        yield "Earlier rounds were applied too. To undo them, newest first:"
        yield from reversed(undo)
    elif commits := ", ".join(each.commit[:COMMIT_CHARS_SHOWN] for each in earlier if each.commit):
        yield f"Earlier commits of this task, which have landed: {commits}."
    yield from (f"An earlier commit of this task {each.detail}." for each in earlier if not each.commit)


def of_models(store: Tessera, chain: Chain[TaskView]) -> Iterator[str]:
    """Yield a line on the models that ran a task, if its lead has chosen one. A fallback may have another."""
    if chosen := call_in(chain.tasks[0].brief).model:
        saved = (lenient.convert(store.handover(task.task_id).checkpoint, Checkpoint) for task in chain.tasks)
        names = (
            f"{checkpoint.model or 'its default'} ({checkpoint.program})"
            for checkpoint in saved
            if checkpoint and checkpoint.program
        )
        if ran := ", then ".join(dict.fromkeys(names)):
            yield f"The model that ran: {ran}. You chose {chosen}."


def warnings(store: Tessera, chain: Chain[TaskView]) -> Iterator[str]:
    """Yield what went wrong while the newest commit's work was committed, such as discarded files."""
    texts = (
        text for task_id in _rounds(store, chain) for text in output_of(store, task_id).get(WARNINGS, ())
    )
    if text := "\n".join(dict.fromkeys(texts)):
        yield f"Warnings. Tell the user if they matter:\n{quote(shortened(text, WARNINGS_CHARS_MAX))}"


def of_unlanded(
    store: Tessera, chain: Chain[TaskView], target: str | None, has_branch: Callable[[str], bool]
) -> str:
    """Return where the work of a failed, rejected or cancelled change is."""
    for task in reversed(chain.tasks):
        saved = store.handover(task.task_id).checkpoint
        attempt_branch = saved.get("worktree", {}).get("branch") if isinstance(saved, dict) else None
        branch = output_of(store, task.task_id).get("branch") or attempt_branch
        if branch and has_branch(branch):
            command = shlex.join(["git", "diff", f"{target}...{branch}"])
            offer = how_to_try(chain.tasks[0].task_id)
            return f"This work has not landed. It is on the branch {branch}: {command}\n{offer}"
    return "This work has not landed, and no branch has it."


def of_leftovers(chain: Chain[TaskView]) -> str:
    """Return which branches a change that has just been cancelled leaves. Its agent may still be stopping."""
    change = call_in(chain.tasks[-1].brief).change
    if change is None:
        return ""
    own = f" The branch {change.target} stays too, without this work." if change.base else ""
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
