"""Git hooks that enforce a task's path locks when its agent runs `git commit`.

A task that locks paths (`path:src`) may change only files under those paths. A task without path locks may
change any file that no other task has locked.

The hooks are activated by an environment variable, so no git config file is modified. Each hook also runs the
repository's own hook of the same name.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tessera.queue.limits.resources import PATH, canonical
from tessera.repository.git.settings import quoted

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera
    from tessera.repository.git.worktree import Worktree

FILES_SHOWN_MAX: Final = 20
_PATTERN_SYNTAX: Final = re.compile(r"[=*?\[\\]")  # cannot appear literally in an `includeIf` condition
_HOOKS: Final = (
    "applypatch-msg",
    "commit-msg",
    "post-applypatch",
    "post-checkout",
    "post-commit",
    "post-index-change",
    "post-merge",
    "post-rewrite",
    "pre-applypatch",
    "pre-auto-gc",
    "pre-commit",
    "pre-merge-commit",
    "pre-push",
    "pre-rebase",
    "prepare-commit-msg",
    "reference-transaction",
    "sendemail-validate",
)
# A merge is exempt, because it contains the work of other tasks.
_CHECK_PATHS: Final = """\
git rev-parse --verify --quiet MERGE_HEAD > /dev/null ||
  git diff-index --cached --name-only --no-renames -z HEAD -- | {check} || exit 1
"""
# The repository's hook is located on each call, because `husky` may install it at any time. It runs without
# Tessera's hooks, because lefthook reinstalls itself in the active hooks directory.
_RUN_REPOSITORY_HOOK: Final = """\
ours={parameter}
case "$GIT_CONFIG_PARAMETERS" in *"$ours"*) ;; *) exit 0 ;; esac
GIT_CONFIG_PARAMETERS="${{GIT_CONFIG_PARAMETERS%%"$ours"*}}'tessera.hooks=off'${{GIT_CONFIG_PARAMETERS#*"$ours"}}"
hook=$(git rev-parse --path-format=absolute --git-path hooks)/{name}
if [ -f "$hook" ] && [ -x "$hook" ]; then exec "$hook" "$@"; fi
"""


def environment(
    worktree: Worktree, directory: Path, check: Sequence[str], env: Mapping[str, str]
) -> dict[str, str]:
    """Write git hooks to `directory`, and return the environment variables that enable them.

    The hooks apply only in `worktree`. The pre-commit hook pipes the staged file names to the command
    `check`, which can reject the commit. Add the returned variables to `env`.
    """
    directory.mkdir(exist_ok=True)
    config = directory / "config"
    config.write_bytes(os.fsencode(f"[core]\n\thooksPath = {quoted(str(directory))}\n"))
    setting = f"includeIf.gitdir:{_PATTERN_SYNTAX.sub('?', str(worktree.agent.path))}.path={config}"
    parameter = "'" + setting.replace("'", "'\\''") + "'"
    checks = {"pre-commit": _CHECK_PATHS.format(check=shlex.join(check))}
    for name in _HOOKS:
        delegation = _RUN_REPOSITORY_HOOK.format(parameter=shlex.quote(parameter), name=name)
        (directory / name).write_bytes(os.fsencode(f"#!/bin/sh\n{checks.get(name, '')}{delegation}"))
        (directory / name).chmod(0o700)
    return {"GIT_CONFIG_PARAMETERS": f"{env.get('GIT_CONFIG_PARAMETERS', '')} {parameter}".strip()}


def refusal(
    store: Tessera, queue: str, task_id: str, files: Iterable[str], *, at_end: bool = False
) -> str | None:
    """Check whether a task may commit `files`. Return an error message, or None if it may.

    A task that locks paths, such as `path:src`, may change only files under them. Any other task may change
    only files that no running task in `queue` has locked.

    Pass `at_end` for the task's final commit. A task without locks may then commit any file, so that its
    finished work does not fail because another task has since locked a file.
    """
    running = [
        (task, worker.worker) for worker in store.workers() for task in worker.tasks if task.queue == queue
    ]
    own_paths = [path for task, _ in running if task.task_id == task_id for path in _locked_paths(task)]
    if at_end and not own_paths:
        return None
    others_paths = [
        (path, f"{task.task_id} ({worker})")
        for task, worker in running
        if task.task_id != task_id
        for path in _locked_paths(task)
    ]
    reasons = []
    for file in files:
        if any(_is_below(file, path) for path in own_paths):
            continue
        if owner := next((owner for path, owner in others_paths if _is_below(file, path)), None):
            reasons.append(f"{file} belongs to the task {owner}")
        elif own_paths:
            reasons.append(f"{file} is not in {', '.join(own_paths)}, which is all that this task may change")
    more = [f"and {len(reasons) - FILES_SHOWN_MAX} more"] if len(reasons) > FILES_SHOWN_MAX else []
    return "\n".join([*reasons[:FILES_SHOWN_MAX], *more]) or None


def _locked_paths(task: models.HeldTask) -> list[str]:
    return [canonical(name).removeprefix(PATH).strip("/") for name in task.alone if name.startswith(PATH)]


def _is_below(file: str, path: str) -> bool:
    return path in ("", ".", file) or file.startswith(f"{path}/")
