"""Copies of a repository, their settings, and the steps of a change by hand."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.repository.processes import environment
from tessera.team.setup import detection, edits

TESSERA = (sys.executable, "-P", "-m", "tessera")
_KEPT = re.compile(
    r"PATH|LANG|TMPDIR|PYENV_.*|RUSTUP_HOME|.*(CERT|CA_BUNDLE|CAINFO|PROXY|REGISTRY|INDEX).*", re.IGNORECASE
)
_IDENTITY = {
    f"GIT_{role}_{field}": value
    for role in ("AUTHOR", "COMMITTER")
    for field, value in (("NAME", "Benchmark"), ("EMAIL", "benchmark@example.com"))
}
_AGENT_BLOCKS = re.compile(r"^\[\[agents\]\].*?(?=^\[|\Z)", re.MULTILINE | re.DOTALL)


class Timing(NamedTuple):
    """The seconds of one change."""

    landed: float
    wait: float  # until the agent could begin
    work: float  # the agents' own time


class Copy:
    """A clone of a repository's current branch, whose commands get their own home directory.

    If `root` already has the clone, it is used as it is.
    """

    def __init__(self, source: Path, root: Path, home: Path) -> None:
        self.root = root
        inherited = {name: value for name, value in os.environ.items() if _KEPT.fullmatch(name)}
        self.env = inherited | _IDENTITY | {"HOME": str(home)}
        if (root / ".git").exists():
            return
        root.mkdir(parents=True)
        self.run("git", "clone", "--quiet", "--no-hardlinks", str(source), ".")
        self.run("git", "remote", "remove", "origin")

    def add_program(self, name: str, script: str) -> None:
        """Put a shell script at the start of the commands' `PATH`."""
        directory = self.root.with_name(f"program-{name}")
        directory.mkdir(exist_ok=True)
        (directory / name).write_text(f"#!/bin/sh\n{script}\n")
        (directory / name).chmod(0o755)
        self.env["PATH"] = f"{directory}:{self.env['PATH']}"

    def run(self, *argv: str, cwd: Path | None = None, env: Mapping[str, str] | None = None) -> str:
        """Run a command, and return its output. Exit if it fails."""
        result = subprocess.run(
            argv,
            cwd=cwd or self.root,
            env=env or self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        if result.returncode:
            sys.exit(f"{shlex.join(argv)} failed in {self.root}:\n{result.stdout[-3_000:]}")
        return result.stdout


def settings_of(copy: Copy, given: Path | None) -> str:
    """Return the given or generated settings, with the review off and without agents."""
    path = copy.root / config.FILE
    if not (given or path.exists()):
        copy.run(*TESSERA, "init", "--command", "true")
    text = _AGENT_BLOCKS.sub("", (given or path).read_text())
    return edits.in_text(f'{text}\n[[agents]]\ncommand = "true"\n', {"review.by_default": False})


def with_reviewer(settings: str, seconds: float) -> str:
    """Return `settings` with a reviewer that approves after `seconds`."""
    verdict = '{"review": "%s", "decision": "approve"}'
    command = f"id=$(grep -o 'rv_[0-9a-f]*' | tail -n 1); sleep {seconds}; printf '{verdict}' $id"
    return edits.in_text(settings, {"review.command": command})


def edit_command(file: str, line: str) -> str:
    """Return a shell command that appends `line` to `file`, with `$number` in place of `{}`."""
    return f"printf '%s\\n' {'$number'.join(map(shlex.quote, line.split('{}')))} >> {shlex.quote(file)}"


def plain_setup(copy: Copy, workspace: config.Workspace) -> str:
    """Return what a person would run. Generated settings split that in two commands, which overlap."""
    detected = detection.detect(Checkout(copy.root, real_runtime()))
    if (workspace.install, workspace.setup) != (detected.install, detected.setup):
        return workspace.commands
    tools = (each for each in detected.toolchains if each.setup)
    return " && ".join(config.Part(each.directory, " && ".join(each.setup)).text for each in tools)


def environment_in(copy: Copy, settings: config.TeamConfig, worktree: Path) -> dict[str, str]:
    """Return the variables with which the settings' commands run by hand in `worktree`."""
    caches = {
        f"TESSERA_CACHE_{name.upper().replace('-', '_')}": str(copy.root.with_name(f"cache-{name}"))
        for name in settings.workspace.caches
    }
    env = copy.env | caches | {"TESSERA_WORKTREE": str(worktree)}
    return environment.extended(env, settings.workspace.env)


def by_hand(copy: Copy, settings: config.TeamConfig, file: str, edit: str, number: int) -> Timing:
    """Change `file` in a new worktree, with the settings' own commands."""
    worktree = copy.root.with_name(f"worktree-{number}")
    env = environment_in(copy, settings, worktree) | {"number": str(number)}

    def run(*commands: str | None) -> None:
        for command in filter(None, commands):
            copy.run("sh", "-c", command, cwd=worktree, env=env)

    setup = plain_setup(copy, settings.workspace)
    started = time.monotonic()
    copy.run("git", "worktree", "add", "--quiet", "-b", worktree.name, str(worktree))
    run(setup)
    ready = time.monotonic()
    run(edit)
    worked = time.monotonic()
    run(f"git add {shlex.quote(file)} && git commit --quiet --message 'chore: add a line'")
    run(*(f"({part.text}) || true" for part in settings.landing.parts))  # the team accepts known failures too
    run(settings.workspace.teardown)
    copy.run("git", "merge", "--quiet", "--ff-only", worktree.name)
    copy.run("git", "worktree", "remove", "--force", str(worktree))
    return Timing(time.monotonic() - started, ready - started, worked - ready)
