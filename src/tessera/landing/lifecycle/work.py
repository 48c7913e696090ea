"""Describe an agent's branch and commit in a task's output, for the merge queue and dependent tasks.

`Work` is that description. If the branch is sent back to an agent, `Returned` adds the reason. It is stored
in the `brief` (the input) of the follow-up task, which is called a new *round*.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Annotated, Any, Final

import msgspec

from tessera.changes.names import RETURNED, Cause, short_title
from tessera.changes.reviews import diffs
from tessera.changes.stored import Record
from tessera.core.errors import Forbidden, ScopeDenied
from tessera.library import Tessera
from tessera.queue.models import Outcome
from tessera.repository.git.command import Git

# Limits that keep an output below the store's 1 MiB. Those in bytes apply to the text as JSON.
ANSWER_BYTES_MAX: Final = 200_000
DIFF_CHARS_MAX: Final = 200_000
DIFF_BYTES_MAX: Final = 400_000
FILES_BYTES_MAX: Final = 200_000
COMMITS_MAX: Final = 100
CommitId = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{4,64}$")]


class Work(msgspec.Struct, frozen=True, omit_defaults=True):
    """A task's branch and commit, with the details needed to build on that commit or merge it."""

    branch: str
    commit: CommitId
    base: CommitId | None = None  # the commit of the target from which the task started
    other_bases: tuple[CommitId, ...] = ()  # the bases of merged work, if `base` does not contain them
    includes: tuple[CommitId, ...] = ()  # finished commits of other tasks that were merged into this one
    message: str = ""  # the commit message under which the work lands

    @property
    def bases(self) -> list[str]:
        """The commits from which this branch, and any task branches merged into it, were started."""
        return [commit for commit in (self.base, *self.other_bases) if commit]


class Returned(Work, frozen=True, omit_defaults=True):
    """A branch that was returned for changes instead of being merged, with the reason.

    It is stored in the input of the task that must make the changes.
    """

    why: str = ""
    times: int = 0  # how often the work has been sent back
    task: str = ""  # the id of the user's original task
    summary: str = ""  # the agent's first summary of the work
    causes: tuple[str, ...] = ()  # the `Cause` of each time; earlier releases recorded none
    pull_request: Record | None = None
    failed: tuple[CommitId, ...] = ()  # the commits of earlier rounds that failed the check or CI
    requests: tuple[str, ...] = ()  # the `why` of each redo, which also applies to later rounds
    is_moved: bool = False  # to another agent, which starts its own conversation

    @property
    def cause(self) -> str:
        """The `Cause` of this round."""
        return self.causes[-1] if self.causes else Cause.MERGE_QUEUE


def output_of(store: Tessera, task: Outcome) -> Any:
    """Return the output of a dependency or subtask.

    A claim response includes small outputs inline. A larger output is read from the store.
    """
    if task.output is not None or task.output_sha256 is None:
        return task.output
    try:
        return stored_output(store, task.task_id)
    except (Forbidden, ScopeDenied):  # the task is in a queue that this key does not work on
        return None


def stored_output(store: Tessera, task_id: str) -> Any:
    """Return a task's output from the store, or None if the task is not done."""
    return next((result.output for result in store.results(task_id) if result.ok), None)


def work_in(output: Any) -> Work | None:
    """Return the branch and commit recorded in a task's output, or None if it has no commit."""
    try:
        return msgspec.convert({"branch": ""} | output, Work) if isinstance(output, dict) else None
    except msgspec.ValidationError:
        return None


def split_brief(brief: Any) -> tuple[Any, Returned | None]:
    """Split `brief`, the task's input, into the user's original input and details of rejected work.

    When a reviewer or the merge queue rejects a branch, a new task is created to fix it. For that task, the
    second value names the branch and the reason. For any other task, it is None.
    """
    try:
        returned = msgspec.convert(brief[RETURNED], Returned)
    except (KeyError, TypeError, msgspec.ValidationError):
        return brief, None
    return {name: value for name, value in brief.items() if name != RETURNED}, returned


def returned_in(brief: Any) -> Returned | None:
    """Return the rejected work that the task with this input must fix, or None in a task's first round."""
    return split_brief(brief)[1]


def title_of(title: str, brief: Any) -> str:
    """Return a task's title for display.

    If the title was generated from a multi-line text in `brief` (the task's input), only the first line of
    that text is shown.
    """
    return short_title(title, split_brief(brief)[0])


def output_for(git: Git, work: Work, answer: str, redact: Callable[[str], str]) -> dict[str, Any]:
    """Build a task's output from the agent's `answer` and its branch's commits, files and diff."""
    assert work.base is not None
    span = f"{work.base}..{work.commit}"
    own_commits = ("--ignore-missing", work.commit, "--not", *work.bases)
    log = git.text("log", "--format=%h %<(200,trunc)%s", f"--max-count={COMMITS_MAX}", *own_commits, "--")
    patch = git.run("diff-tree", *diffs.PATCH_OPTIONS, work.base, work.commit).decode(errors="replace")
    diff = fitted(patch[:DIFF_CHARS_MAX], DIFF_BYTES_MAX)
    if diff != patch:
        listing = diffs.parse_listing(git.run("diff-tree", *diffs.LISTING_OPTIONS, work.base, work.commit))
        size = diffs.Diff.of([file for _, file in listing]).size
        diff += f"\n[truncated: `git diff {span}` shows everything: {size}]"
    files = [os.fsencode(name).decode(errors="replace") for name in git.changed_files(work.base, work.commit)]
    file_count = len(files)
    while len(msgspec.json.encode(files)) > FILES_BYTES_MAX:
        files = files[: len(files) * 3 // 4]
    return {
        "answer": answer,
        **msgspec.json.decode(msgspec.json.encode(work)),
        "commits": [line.rstrip() for line in log.split("\n") if line],
        "files": files,
        **({"file_count": file_count} if len(files) < file_count else {}),
        "diff": redact(diff),
    }


def shortened_answer(answer: str) -> str:
    """Truncate an agent's answer to `ANSWER_BYTES_MAX`. Keep the end, where the conclusion is."""
    end = fitted(answer[::-1], ANSWER_BYTES_MAX)[::-1]
    return answer if len(end) == len(answer) else f"[the beginning was truncated]\n{end}"


def fitted(text: str, size: int) -> str:
    """Truncate `text` so that it takes at most about `size` bytes when encoded as JSON."""
    text = text[:size]
    while (excess := len(msgspec.json.encode(text)) - size - 2) > 0:  # 2 for the quotation marks
        text = text[: -max(1, excess // 6)]  # no character takes more than six bytes
    return text
