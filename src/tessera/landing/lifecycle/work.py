"""Describe an agent's branch and commit, its `Work`, in its output. Dependent tasks and workflows read it."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any, Final

import msgspec

from tessera.changes.change import RETURNED, Work
from tessera.changes.names import short_title
from tessera.changes.reviews import diffs
from tessera.repository.git.command import Git

# Limits that keep an output below the store's 1 MiB. Those in bytes apply to the text as JSON.
ANSWER_BYTES_MAX: Final = 200_000
DIFF_CHARS_MAX: Final = 200_000
DIFF_BYTES_MAX: Final = 400_000
FILES_BYTES_MAX: Final = 200_000
COMMITS_MAX: Final = 100


def work_in(output: Any) -> Work | None:
    """Return the branch and commit recorded in a task's output, or None if it has no commit."""
    try:
        return msgspec.convert({"branch": ""} | output, Work) if isinstance(output, dict) else None
    except msgspec.ValidationError:
        return None


def own_input(brief: Any) -> Any:
    """Return a task's input without the record of unlanded work, which a workflow adds to a repair."""
    if not isinstance(brief, dict):
        return brief
    return {name: value for name, value in brief.items() if name != RETURNED}


def title_of(title: str, brief: Any) -> str:
    """Return a task's title for display.

    If the title was generated from a multi-line text in `brief` (the task's input), only the first line of
    that text is shown.
    """
    return short_title(title, own_input(brief))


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


def cut(text: str, size: int) -> str:
    """Truncate `text` as `fitted` does, and mark it if anything was removed."""
    start = fitted(text, size)
    return text if start == text else f"{start}… [truncated]"
