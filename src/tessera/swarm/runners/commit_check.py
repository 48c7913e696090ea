"""Which files a task may change: those below the paths that it has alone (`path:src`), or, if it names none,
all that no other task has.

Run as a program, this is the `pre-commit` hook of an agent's session. Git is told of it by the environment:
neither the repository nor the user's settings change. The repository's own hooks run as before. A second
hook refuses `git stash`.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from tessera import models
from tessera.app import open as open_store
from tessera.core.errors import TesseraError
from tessera.library import Tessera
from tessera.swarm.git.repository import Repository

PATH: Final = "path:"
SHOWN_MAX: Final = 20  # files in one message
_SPECIAL: Final = re.compile(r"[=*?\[\\]")  # in a path that git takes for a pattern
_HAS_MERGE: Final = "git rev-parse --verify --quiet MERGE_HEAD > /dev/null"  # it brings the work of others
_STAGED: Final = "git diff --cached --name-only --no-renames -z"
# The stash belongs to the repository, not to a worktree. The last lines pass the input on.
_NO_STASH: Final = """\
changes=$(cat)
case "$1 $changes" in "prepared "*" "*[1-9a-f]*" refs/stash")
  case "$changes" in *" $(git rev-parse --verify --quiet refs/stash) refs/stash") ;; *)
    echo "Tessera refuses git stash: all agents would share it. Commit instead." >&2; exit 1 ;;
  esac ;;
esac
exec <<END
$changes
END"""


def refusal(
    store: Tessera, queue: str, task_id: str, files: Iterable[str], *, at_end: bool = False
) -> str | None:
    """Why these files may not be committed for a task, and who has them. None if they may. As with limits,
    tasks of other queues do not matter. At the end of its work, a task that names no path keeps what it has
    changed: the other one may have come later.
    """
    held = [
        (task, worker.worker) for worker in store.workers() for task in worker.tasks if task.queue == queue
    ]
    own = [path for task, _ in held if task.task_id == task_id for path in _paths(task)]
    if at_end and not own:
        return None
    others = [
        (path, task, worker) for task, worker in held if task.task_id != task_id for path in _paths(task)
    ]
    refused = []
    for file in files:
        if any(_is_in(file, path) for path in own):
            continue
        owner = next(
            (f"{task.task_id} ({worker})" for path, task, worker in others if _is_in(file, path)), None
        )
        if owner is not None:
            refused.append(f"{file} belongs to the task {owner}")
        elif own:
            refused.append(f"{file} is not in {', '.join(own)}, which is all that this task may change")
    more = [f"and {len(refused) - SHOWN_MAX} more"] if len(refused) > SHOWN_MAX else []
    return "\n".join([*refused[:SHOWN_MAX], *more]) or None


def environment(
    repository: Repository, worktree: str, folder: Path, env: Mapping[str, str]
) -> dict[str, str]:
    """What makes git run the check before each commit in the session's worktree. Other repositories keep
    their own hooks. All files for it lie in `folder`.
    """
    folder.mkdir()
    own = Path(repository.git("rev-parse", "--path-format=absolute", "--git-path", "hooks", cwd=worktree))
    for hook in own.iterdir() if own.is_dir() else ():
        if hook.suffix != ".sample" and os.access(hook, os.X_OK):
            _write(folder / hook.name, f'exec {shlex.quote(str(hook))} "$@"')
    first = f"{_HAS_MERGE} || {_STAGED} | {shlex.quote(sys.executable)} -P -m {__name__} || exit 1"
    _run_first(folder / "pre-commit", first)
    _run_first(folder / "reference-transaction", _NO_STASH)
    settings = folder / "settings"
    repository.git("config", "--file", str(settings), "core.hooksPath", str(folder))
    place = _SPECIAL.sub("?", repository.git("rev-parse", "--absolute-git-dir", cwd=worktree))
    setting = f"includeIf.gitdir:{place}.path={settings}".replace("'", "'\\''")
    return {"GIT_CONFIG_PARAMETERS": f"{env.get('GIT_CONFIG_PARAMETERS', '')} '{setting}'".strip()}


def main() -> int:
    """Check the files that standard input names, each ended by a null character."""
    files = [os.fsdecode(name) for name in sys.stdin.buffer.read().split(b"\0") if name]
    key_file = os.environ.get("TESSERA_KEY_FILE")
    key = Path(key_file).read_text().strip() if key_file else None
    try:
        with open_store(key=key) as store:
            why = refusal(store, *_own_task(store, os.environ), files)
    except TesseraError as error:  # the work is worth more than the check
        sys.stderr.write(f"Tessera cannot tell whose these files are: {error}\n")
        return 0
    if why is not None:
        sys.stderr.write(f"Tessera refuses this commit. Take these files out of it:\n{why}\n")
    return int(why is not None)


def _own_task(store: Tessera, env: Mapping[str, str]) -> tuple[str, str]:
    """The queue and the task of this session. A live session has one task after the other, or none."""
    if "TESSERA_TASK_ID" in env:
        return env["TESSERA_QUEUE"], env["TESSERA_TASK_ID"]
    held = (task for one in store.workers() if one.worker == env["TESSERA_WORKER"] for task in one.tasks)
    return next(((task.queue, task.task_id) for task in held), ("", ""))


def alone_of(store: Tessera, task_id: str) -> list[str]:
    """What a task that is leased has alone."""
    held = (task for worker in store.workers() for task in worker.tasks if task.task_id == task_id)
    return next((task.alone for task in held), [])


def _paths(task: models.HeldTask) -> list[str]:
    return [name.removeprefix(PATH).strip("/") for name in task.alone if name.startswith(PATH)]


def _is_in(file: str, path: str) -> bool:
    return path in ("", ".", file) or file.startswith(f"{path}/")


def _run_first(hook: Path, script: str) -> None:
    _write(hook, "\n".join([script, *(hook.read_text().splitlines()[1:] if hook.exists() else ())]))


def _write(hook: Path, script: str) -> None:
    hook.write_text(f"#!/bin/sh\n{script}\n")
    hook.chmod(0o700)


if __name__ == "__main__":
    sys.exit(main())
