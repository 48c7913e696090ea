"""Play the demo's story in a terminal, and prompt the user for a review.

`Story` runs a team of scripted agents on a sample project, in a temporary place (`Scratch`). The lead is the
agent that delegates the changes, and a change lands when it is merged.
"""

from __future__ import annotations

import os
import re
import select
import shlex
import shutil
import sys
import termios
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import click

from tessera.changes.reviews.verdicts import APPROVE, REJECT, Decision, Verdict
from tessera.cli import pending_reviews
from tessera.core.errors import InvalidState, NotFound
from tessera.queue.models import Question
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.demo import agent
from tessera.team.demo.story import Scratch, Story, labelled, scratch_directory
from tessera.team.supervisor.processes import Signals

PAUSE_SECONDS: Final = 1.0  # after each line
_COLORS: Final = {"+": "green", "-": "red"}
_DECISIONS: Final[dict[str, Decision]] = {"y": APPROVE, "yes": APPROVE, "n": REJECT, "no": REJECT}
_OPENING: Final = "Scripts take the place of the models. Everything else is real. Ctrl-C stops the demo.\n"
_NEXT_STEPS: Final = """
To see this job in the web UI, where the scripted lead is listed as claude-1:
  {tessera} serve --port 0 --store {store}
To remove the demo:
  rm -rf {directory}
To lead a real team, with Claude Code, Codex or opencode, run this in your repository:
  {tessera} team"""


def run(directory: Path | None, *, auto: bool, fast: bool) -> bool:
    """Run the demo. Return True if every change has landed and the project's tests pass."""
    is_paced = sys.stdout.isatty() and not fast
    is_interactive = sys.stdout.isatty() and sys.stdin.isatty() and not auto
    has_succeeded = False
    with Signals() as signals, scratch_directory(directory) as place:
        click.echo(_OPENING)
        with (
            suppress(KeyboardInterrupt),
            Story(place, signals.stop, click.echo, PAUSE_SECONDS if is_paced else 0.0) as story,
        ):
            story.set_up()
            if sys.stdout.isatty():  # anything else may be a log, which must not get a sign-in link
                story.start_web_ui()
            story.delegate(asks_user=is_interactive)
            if sys.stdout.isatty():
                _invite(place, story)
            story.crash()
            for title in story.task_ids:
                story.finish(title, partial(_decide, story) if is_interactive else None)
            has_landed = story.report()
            has_succeeded = _conclude(place, story) and has_landed
            if is_interactive:
                _read(
                    story, "\nThe web UI has every transcript and diff. Press Enter to stop it.", lambda: True
                )
    paths = {"store": shlex.quote(str(place.store)), "directory": shlex.quote(str(place.directory))}
    click.echo(_NEXT_STEPS.format(tessera=_command(), **paths))
    return has_succeeded


def _invite(place: Scratch, story: Story) -> None:
    """Print a single-use link to the job's page, if the web UI is running."""
    page = f"/admin/tasks/{next(iter(story.task_ids.values()))}/workflow"
    if link := place.run(*TESSERA, "sign-in", page, check=False).stdout.strip():
        click.echo(labelled("web UI", "shows the job live. This link signs you in, once:"))
        click.echo(f"  {link}")


def _decide(story: Story, question: Question) -> None:
    """Show the changed lines that are not blank, and record the user's verdict unless it comes elsewhere."""
    with suppress(InvalidState, NotFound):  # it has just been answered in the web UI
        pending = pending_reviews.of_question(story.store, question)
        for file in pending.review.diff.files:
            click.echo(labelled("", file.path))
            for sign, code in re.findall(r"^([+-])(.+)", file.patch, re.MULTILINE):
                click.secho(labelled("", f"{sign} {code}"), fg=_COLORS[sign])
        prompt = labelled("you", "Land this change? [yes/no]")
        while (typed := _read(story, prompt, lambda: question in story.questions())) is not None:
            if typed in _DECISIONS:
                pending.decide(story.store, Verdict(_DECISIONS[typed], "", ()), "you")
                return


def _read(story: Story, prompt: str, is_needed: Callable[[], bool]) -> str | None:
    """Show `prompt` and return the line that the user types, in lower case.

    Return None if `is_needed()` becomes false while waiting. Ctrl-D stops the demo.
    """
    termios.tcflush(sys.stdin, termios.TCIFLUSH)  # earlier keys must not approve a diff
    click.secho(f"{prompt} ", bold=True, nl=False)
    while is_needed():
        story.wait(agent.POLL_SECONDS)
        if select.select([sys.stdin], [], [], 0)[0]:
            if line := os.read(sys.stdin.fileno(), 1_024):
                return line.decode(errors="replace").strip().lower()
            raise KeyboardInterrupt
    click.echo("(answered elsewhere)")
    return None


def _conclude(place: Scratch, story: Story) -> bool:
    """Print the git log and the job's cost. Return True if the project's tests pass."""
    click.secho("\n$ git log --oneline", bold=True)
    click.echo(place.run("git", "log", "--oneline").stdout)
    check = place.run(agent.CHECK, check=False)
    outcome = f"{check.stderr}The tests fail" if check.returncode else "The tests pass"
    cost = story.cost()
    woken = "once" if len(story.wakes) == 1 else f"{len(story.wakes)} times"
    summary = f"The lead was woken {woken}, and the job cost {cost.dollars} and {cost.tokens:,} tokens"
    click.secho(f"{outcome}. {summary}.", bold=True)
    return check.returncode == 0


def _command() -> str:
    """Return the shell command that runs this installation of Tessera."""
    script = Path(sys.executable).with_name("tessera")
    on_path = shutil.which("tessera")
    if on_path and (not script.exists() or script.samefile(on_path)):
        return "tessera"
    return shlex.join([str(script)] if script.exists() else [sys.executable, "-m", "tessera"])
