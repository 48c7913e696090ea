"""Prepare a reviewer's worktree, so that it can run the tests and the branch cannot influence it.

The dependencies are installed while the worktree has the target branch's files. None of the branch's code has
run when the reviewer starts.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tessera.landing.lifecycle.prompt_text import quoted
from tessera.landing.review.preview import Preview
from tessera.repository import transcript, untrusted_files
from tessera.repository.agent_rules.formats import AGENT_FILE
from tessera.repository.git import submodules
from tessera.repository.git.command import Git
from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.installations import Reuse
from tessera.repository.workspace.workspaces import SetupFailed, Workspaces
from tessera.worker import Context

_WORD: Final = re.compile(r"""[^\s'";|&<>()=]+""")


def install(workspaces: Workspaces, preview: Preview, context: Context, poll: Callable[[], None]) -> str:
    """Run `install` and `setup` on the target's commit, and return what the reviewer must know about that.

    A failure does not stop the review. `poll` is called regularly, and may raise an exception to stop.
    """
    commands = workspaces.settings.commands
    if not commands:
        return "The project has no setup command."
    worktree = preview.worktree
    onto = preview.review.onto
    repository = workspaces.repository

    def should_stop() -> bool:
        poll()
        return context.lost or context.stopping

    context.progress("preparing the review")
    _check_out(worktree, onto)
    failure = None
    try:
        workspaces.prepare(
            worktree,
            env={"TESSERA_TASK_ID": context.lease.task_id, "TESSERA_QUEUE": context.lease.queue},
            should_stop=should_stop,
            reuse=Reuse(lambda: onto == repository.local_target()),
            target=repository.parent_branch,
        )
    except SetupFailed as error:
        failure = transcript.current().redact(error.cause)
    had_servers = workspaces.stop(worktree)  # one that watches files would run the branch's code
    if failure:
        return quoted(
            "The dependencies may be missing, because the setup failed without the change:", failure
        )
    needs = "other dependencies or a new build"
    if had_servers:
        needs += ", or the setup's servers, which were stopped"
    return (
        "The dependencies are installed, by a run of the project's setup without the change. If the change"
        f" needs {needs}, run it again: `{commands}`"
    )


def isolate(workspaces: Workspaces, preview: Preview, command: str) -> None:
    """Check out the trial merge, without the files by which the branch could influence the reviewer.

    Agent settings and instruction files, such as `.claude/` and `AGENTS.md`, are deleted. Files named in the
    reviewer's `command` are restored to their version on the target branch.

    Even unchanged settings are deleted, because they can import or run files that the branch did change. The
    prompt quotes the target branch's instructions instead.
    """
    worktree = preview.worktree
    _check_out(worktree, preview.merged)
    worktree.configure(is_sandboxed=workspaces.sandbox is not None)
    _restore_command(worktree, workspaces.repository.clone.git, preview, command)
    installed = set(worktree.git.fields("ls-files", "--others", "--directory", "-z"))
    for parent, directories, files in os.walk(worktree.path):
        inside = Path(parent).relative_to(worktree.path)
        for name in filter(AGENT_FILE.fullmatch, (*directories, *files)):
            untrusted_files.remove(worktree.path, inside / name)
        directories[:] = [name for name in directories if f"{inside / name}/" not in installed]


def _check_out(worktree: Worktree, commit: str) -> None:
    worktree.reset(commit)
    submodules.check_out(worktree, commit, base=commit)


def _restore_command(worktree: Worktree, git: Git, preview: Preview, command: str) -> None:
    onto = preview.review.onto
    words = {os.path.normpath(word) for word in _WORD.findall(command)}
    named = {*words, *(str(parent) for word in words for parent in Path(word).parents)}  # may become a link
    for name in sorted(named.intersection(git.changed_files(onto, preview.merged))):
        untrusted_files.remove(worktree.path, name)
        if git.succeeds("cat-file", "-e", f"{onto}:{name}"):
            worktree.git.run("checkout", "--quiet", onto, "--", f":(literal){name}")
