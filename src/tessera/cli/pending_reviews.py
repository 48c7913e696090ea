"""Find the reviews that wait for a person, format them for the terminal, and record the person's verdict.

Reviews and their diffs are kept in the store, so no git repository is needed.

A review request is stored as a question of the branch's landing, which is the task that checks and merges it.
A round is one pass of the agent over its task. An acceptance is the question whether a task that changed
nothing is finished.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from msgspec import Struct

from tessera.changes import acceptance
from tessera.changes.lookups import steps_of
from tessera.changes.reviews import display, questions
from tessera.changes.reviews.diffs import Diff, File
from tessera.changes.reviews.verdicts import (
    APPROVE,
    REJECT,
    REQUEST_CHANGES,
    Comment,
    Review,
    Verdict,
    review_in,
)
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.cli.common.user_decisions import require_right_to_answer
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.purposes import Purpose
from tessera.core.timestamps import moment
from tessera.landing.lifecycle import team_tasks
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository import blockers

COMMIT_CHARS_MIN: Final = 7
_STYLES: Final = {"added": "green", "removed": "red", "hunk": "cyan", "note": "dim", "context": ""}
_ESCAPE_STYLE: Final = "bold reverse"
_NUMBER_WIDTH: Final = 5
_EFFECTS: Final = {
    APPROVE: "It lands once it passes the check.",
    REJECT: "It will not land.",
    REQUEST_CHANGES: "The task goes back to its agent.",
}


class Entry(Struct, frozen=True):
    """A row of `tessera review list`: one branch that is waiting for a person's review."""

    task_id: str  # of the user's task
    question_id: str
    queue: str
    summary: str
    commit: str
    asked_at: str


class Entries(Struct, frozen=True):
    """All branches that are waiting for a person's review, oldest first."""

    reviews: list[Entry]


class Decided(Struct, frozen=True):
    """The verdict that a person gave on a reviewed commit."""

    task_id: str
    commit: str
    title: str
    verdict: Verdict


@dataclass(frozen=True)
class Pending:
    """A review that is waiting for a person's verdict.

    Tessera stores each review request as a question for a person, and the verdict as the answer.
    """

    question: Question
    review: Review
    shows_whole: bool = False  # even if the changes since an earlier review are known

    @property
    def task_id(self) -> str:
        """The id of the user's task that produced the branch, not of a later retry or revision."""
        return self.review.authors[0]

    def require_commit(self, commit: str | None) -> None:
        """Raise an error unless `commit` identifies the commit that is under review.

        `commit` may be None in a task's first review. Once the agent has revised its work, `commit` is
        required, so that a user who read the old version cannot approve the new one by accident.
        """
        review = self.review
        show = questions.command_for(self.task_id)
        if commit is None:
            if review.is_repeat:
                raise InvalidRequest(
                    f"the work on {self.task_id} has been revised, so use --commit to say which version"
                    f" you reviewed. To read the latest version: {show}"
                )
        elif len(commit) < COMMIT_CHARS_MIN:
            raise InvalidRequest(f"--commit needs at least {COMMIT_CHARS_MIN} characters of the commit's id")
        elif not review.commit.startswith(commit.lower()):
            raise InvalidState(f"{commit} is not the commit under review. To open the review, run: {show}")

    def decide(self, store: Tessera, verdict: Verdict, worker: str | None = None) -> Decided:
        """Record the user's verdict on this review in the store.

        Raise an error if the review already has a verdict, or if the caller is trying to review their own
        commit.
        """
        require_right_to_answer(store, self.question.question_id)
        store.answer(self.question.question_id, questions.answer_for(self.review, verdict), worker=worker)
        return Decided(self.task_id, self.review.commit, self.review.title, verdict)


def waiting(store: Tessera, queue: str | None = None) -> Entries:
    """List the branches that are waiting for a person's review, optionally only those of `queue`."""
    if queue is not None and not queue.endswith(team_tasks.QUEUE_SUFFIX):
        queue = team_tasks.queue_for(queue)
    return Entries(
        [
            Entry(
                task_id,
                question.question_id,
                question.queue.removesuffix(team_tasks.QUEUE_SUFFIX),
                question.question.removeprefix(questions.PREFIX).partition("\n")[0],
                question.subject.get("commit", ""),
                question.asked_at,
            )
            for question in blockers.all_open_questions(store, queue)
            if (task_id := questions.task_of(question.purpose, question.subject))
        ]
    )


def of_task(store: Tessera, task_id: str) -> Pending:
    """Return the pending review of a task's branch. Raise `NotFound` if there is none.

    `task_id` may be the original task or one of its follow-ups: a merge task, or a task to make requested
    changes.
    """
    if question := _question_about(store, task_id, "review"):
        return of_question(store, question)
    raise NotFound(f"{task_id} is not waiting for a review. To list pending reviews: tessera status")


def acceptance_of(store: Tessera, task_id: str) -> Question:
    """Return the question that asks to accept a task without changes. Raise `NotFound` if there is none."""
    if question := _question_about(store, task_id, "acceptance"):
        return question
    raise NotFound(f"{task_id} is not waiting to be accepted. To see the tasks that are: tessera status")


def _question_about(store: Tessera, task_id: str, purpose: Purpose) -> Question | None:
    return next(
        (question for question in questions_about(store, task_id) if question.purpose == purpose), None
    )


def questions_about(store: Tessera, task_id: str) -> list[Question]:
    """Return the open questions of a task, of its retries, rounds and landings, and of its budgets."""
    ids = {task_id, team_tasks.original_id(task_id)}
    labels: set[str] = set()
    budget = None
    for start_id in list(ids):
        with suppress(Forbidden, NotFound):  # the key may cover only the landings
            task = store.task(start_id, follow=True)
            ids |= {task.task_id, team_tasks.attempts_of(task)[0]}
            steps = steps_of(lambda name, follow: store.task(name, follow=follow), start_id)
            ids |= {step.task.task_id for step in steps}
            if task.wait_reason == "budget":  # another task that shares the budget may have its question
                labels = {f"{key}={value}" for key, value in (task.labels or {}).items()}
                budget = store.workflow_cost(task.task_id).budget
    return [
        question
        for question in blockers.all_open_questions(store, None)
        if not question.timed_out
        if question.task_id in ids
        or questions.task_of(question.purpose, question.subject) in ids
        or acceptance.task_of(question.purpose, question.subject) in ids
        or (question.purpose == "budget" and question.subject.get("label") in labels)
        or (budget and budget.question_id == question.question_id)
    ]


def of_question(store: Tessera, asked: Question) -> Pending:
    """Load the branch review that the question `asked` refers to.

    Raise `NotFound` if the review is out of date because the branch has changed since.
    """
    review = review_in(store.handover(asked.task_id).checkpoint)
    if review is None or questions.subject_for(review) != asked.subject:
        raise NotFound("this review no longer exists. To list the current ones: tessera status")
    return Pending(asked, review)


class Row(NamedTuple):
    """A line of the review display. For a line of code, `file` and `line` give its source location."""

    parts: tuple[tuple[str, str], ...]  # each text with its style
    file: str = ""
    line: int | None = None
    starts_file: bool = False


def display_rows(review: Review, drafts: Sequence[Comment] = (), *, whole: bool = False) -> Iterator[Row]:
    """Yield the lines that display `review`. `drafts` are the user's unsent line comments.

    Unless `whole` is set, the diff has only the changes since a person's last review, if these are known.
    """
    revision = None if whole else review.revision
    verdict = review.verdict
    diff = (revision or review).diff
    yield from _text(display.one_line(review.title), "bold")
    yield from _text(f"{review.branch} into {review.into}, commit {review.short_commit}, {review.diff.size}")
    for label, fact in review.facts.items():
        yield from _text(f"{label}: {fact}")
    warning = diff.truncation and f"{diff.truncation} In the repository, run: {review.git_command}"
    includes = "\n".join(map(display.one_line, review.includes))
    for heading, text, style in (
        (warning, "", "bold yellow"),
        (review.why_person and f"You decide. {review.why_person}", "", "yellow"),
        (includes and "The diff includes unlanded work of other tasks:", includes, "yellow"),
        (review.description not in ("", review.title) and "The task:", review.description, "bold"),
        (review.earlier_comments and "Earlier comments:", "\n\n".join(review.earlier_comments), "bold"),
        (review.summary and "The author's summary:", review.summary, "bold"),
    ):
        if heading:
            yield from (Row(()), *_text(heading, style), *_text(text, indent="  | "))
    comments = [(review.reviewer, comment) for comment in (verdict.comments if verdict else ())]
    if verdict is not None:
        yield Row(())
        yield from _text(f"The reviewer {review.reviewer} {verdict.verb}:", "bold")
        yield from _text(verdict.comment, indent="  | ")
        for comment in verdict.comments:
            yield from _text(f"{comment.place}: {comment.text}", indent="  | ")
    comments += [("you", comment) for comment in drafts]
    if scope := f"{revision.explanation} ({diff.size})" if revision else review.why_whole:
        yield from (Row(()), *_text(scope, "bold"))
    for file in diff.files:
        file_comments = [(name, comment) for name, comment in comments if comment.file == file.path]
        yield from _file(file, file_comments, is_whole=revision is None)
    if warning:
        yield from (Row(()), *_text(warning, "bold yellow"))


def json_document(pending: Pending) -> dict[str, Any]:
    """Return the output of `tessera review show --json`."""
    review = pending.review
    revision = pending.review.revision
    shown = (
        "title",
        "commit",
        "branch",
        "into",
        "onto",
        "author",
        "check",
        "attempt",
        "summary",
        "includes",
        "reviewer",
        "verdict",
        "escalation",
        "description",
        "earlier_comments",
    )
    return {
        "task_id": pending.task_id,
        "question_id": pending.question.question_id,
        **{name: getattr(review, name) for name in shown},
        **_diff_fields(review.diff),
        "changes": revision and {"since": revision.since, **_diff_fields(revision.diff)},
    }


def _diff_fields(diff: Diff) -> dict[str, Any]:
    fields = (
        "path",
        "old_path",
        "old_mode",
        "new_mode",
        "is_binary",
        "is_omitted",
        "added",
        "removed",
        "patch",
    )
    return {
        "is_truncated": bool(diff.truncation),
        "file_count": diff.file_count,
        "files": [{name: getattr(file, name) for name in fields} for file in diff.files],
    }


def _file(file: File, comments: Sequence[tuple[str, Comment]], *, is_whole: bool) -> Iterator[Row]:
    remarks = "".join(f"  ({remark})" for remark in file.remarks)
    yield Row(())
    heading = display.one_line(f"=== {file.path}  +{file.added} -{file.removed}{remarks}")
    yield Row(((heading, "bold"),), file.path, starts_file=True)
    for line, spans in display.highlighted(file, syntax=False):
        old, number = (line.old, line.number) if is_whole else (None, line.new)
        numbers = f"{old or '':>{_NUMBER_WIDTH}} {line.new or '':>{_NUMBER_WIDTH}} "
        style = _STYLES[line.kind]
        code = (
            part
            for span in spans
            for part in _parts(span.text, f"{style} bold underline" if span.is_changed else style)
        )
        yield Row(((numbers, "dim"), (line.sign, style), *code), file.path, number)
        for name, comment in comments:
            if comment.line == number:
                yield from _text(f"{name}: {comment.text}", "yellow", " " * 2 * _NUMBER_WIDTH + "» ")


def _text(text: str, style: str = "", indent: str = "") -> Iterator[Row]:
    for line in text.split("\n") if text else ():
        yield Row(((indent, style), *_parts(line, style)))


def _parts(text: str, style: str) -> Iterator[tuple[str, str]]:
    for part, is_escape in display.segments(text):
        yield part.replace("\t", " " * display.TAB_WIDTH), _ESCAPE_STYLE if is_escape else style


@view
def _render_pending(pending: Pending) -> Renderable:
    task = shlex.quote(pending.task_id)
    commit = f"--commit {pending.review.short_commit}"
    commands = (
        f"\nTo approve: tessera answer {task} approve {commit}"
        f"\nTo request changes: tessera answer {task} request-changes {commit} --comment FILE:LINE:TEXT"
        f"\nTo reject: tessera answer {task} reject {commit}"
    )
    if pending.review.revision and not pending.shows_whole:
        commands += f"\nTo see the whole diff: tessera review show {task} --whole"
    parts = [
        part
        for row in display_rows(pending.review, whole=pending.shows_whole)
        for part in (*row.parts, ("\n", ""))
    ]
    return Text.assemble(*parts, (commands, ""))


@view
def _render_entries(entries: Entries) -> Renderable:
    cells = ((entry.task_id, entry.queue, moment(entry.asked_at), entry.summary) for entry in entries.reviews)
    return text_layout.table("task, queue, since, change", cells, none="Nothing is waiting for a review.")


@view
def _render_decided(decided: Decided) -> Renderable:
    verdict = decided.verdict
    title = display.one_line(decided.title)
    return Text(f"{verdict.verb.capitalize()}: {title} ({decided.commit[:12]}). {_EFFECTS[verdict.decision]}")
