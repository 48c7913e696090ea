"""Run the demo's agents, show their output, and prompt the user for answers and reviews."""

from __future__ import annotations

import os
import select
import shlex
import shutil
import signal
import sys
import termios
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, TextIO

import click

from tessera.app import LocalTransport
from tessera.cli.common import options
from tessera.cli.review import lookup
from tessera.cli.workers import demo_events
from tessera.core.errors import InvalidState, NotFound, TesseraError
from tessera.core.locations import service_address
from tessera.core.runtime import Runtime
from tessera.core.system.child_process import ChildProcess
from tessera.features.access import sign_in_links
from tessera.features.queue.models import Question
from tessera.features.user_tasks.reviews import questions
from tessera.features.user_tasks.reviews.verdicts import APPROVE, REJECT, Verdict
from tessera.library import Tessera
from tessera.swarm import blockers
from tessera.swarm.config import DEFAULT_QUEUE
from tessera.swarm.demo import agent, scratch
from tessera.swarm.demo.team_scene import TeamScene, labelled
from tessera.swarm.dependencies import task_status
from tessera.swarm.runners.launching.programs import TESSERA
from tessera.swarm.supervisor.drain import Drain
from tessera.swarm.supervisor.processes import STOP_SECONDS, Signals

PAUSE_SECONDS: Final = 1.2  # after each step of an agent
READING_SECONDS: Final = 4.0  # before the scripted user answers
POLL_SECONDS: Final = 0.2
LOG_LINES_MAX: Final = 15  # shown if a task has not landed
_OPENING: Final = (
    "The agents follow a script instead of a model. Everything else is real. Ctrl-C stops the demo."
)
_INTRODUCTION: Final = (
    "Three agents work on {tasks} tasks. Each change is reviewed and tested before it is merged."
)
_NEXT_STEPS: Final = """
The repository (wordstats) and the full logs are in one directory. To remove it:
  rm -rf {directory}
Next, lead your own team. In your repository:
  {tessera} mcp install claude --queue jobs
  claude --allowedTools mcp__tessera    # in two or more terminals; ask one to delegate"""


def run(directory: Path | None, runtime: Runtime, *, auto: bool, fast: bool) -> bool:
    """Run the demo. Return True if every task's branch was merged and the project's tests pass."""
    is_paced = sys.stdout.isatty() and not fast
    is_interactive = sys.stdout.isatty() and sys.stdin.isatty() and not auto
    with Signals() as signals, scratch.created(directory, PAUSE_SECONDS * is_paced) as place:
        click.echo(_OPENING)
        click.secho("\nPart 1: a team of agents", bold=True)
        with TeamScene(place, signals.stop, click.echo, PAUSE_SECONDS * is_paced) as scene:
            scene.play()
        signals.stop.wait(READING_SECONDS * is_paced)
        click.secho(f"\nPart 2: coding agents with a merge queue (tessera up {scratch.PLAN})", bold=True)
        click.echo(_INTRODUCTION.format(tasks=len(agent.SCRIPT["tasks"])))
        argv = (*TESSERA, "up", scratch.PLAN)
        with (
            place.log.open("w") as output,
            place.log.open(errors="replace") as log,
            ChildProcess(argv, cwd=place.repository, stdout=output, stderr=output) as up,
        ):
            console = Console(place, up, log, signals, is_interactive=is_interactive, is_paced=is_paced)
            try:
                has_landed = console.follow(runtime)
            finally:
                up.signal(signal.SIGTERM, group=False)
                up.wait(2 * STOP_SECONDS)
            console.show_output()
        return _conclude(place, has_landed)


class Console:
    """The demo's terminal interface: shows the main events of `tessera up` and prompts for answers.

    Output is held back while a prompt is waiting for the user's input.
    """

    def __init__(
        self,
        place: scratch.Scratch,
        up: ChildProcess,
        log: TextIO,
        signals: Signals,
        *,
        is_interactive: bool,
        is_paced: bool,
    ) -> None:
        self._place = place
        self._up = up
        self._log = log
        self._stop = signals.stop
        self._is_interactive = is_interactive
        self._is_paced = is_paced
        self._partial_line = ""
        self._has_invited = False

    def follow(self, runtime: Runtime) -> bool:
        """Show output and handle questions until the agents finish or the demo is stopped.

        Return True if every task's branch was merged.
        """
        url = str(self._place.store)
        while not self._has_tasks():
            self.show_output()
            if not self._continues():
                return False
        with options.opened(url, None, makes=False) as store:
            drain = Drain(store, [DEFAULT_QUEUE], runtime)
            while self._continues() and not (drain.is_empty() or drain.is_stuck()):
                self.show_output()
                if service_address.find(url):
                    self._invite(store)
                for asked in blockers.all_open_questions(store, None):
                    if not blockers.kind_of(asked):
                        self._invite(store)  # the web UI may be down
                        with suppress(InvalidState, NotFound):  # it has just been answered elsewhere
                            self._answer(store, asked)
                        break
            self.show_output()
            statuses = {task.status for task in task_status.of_queue(store, DEFAULT_QUEUE)}
            if self._is_interactive and self._continues() and service_address.find(url):
                self._read("The web UI has every transcript and diff. Press Enter to stop it.", lambda: True)
            return statuses == {task_status.Status.LANDED}

    def show_output(self) -> None:
        """Print the main events among the new lines from `tessera up`."""
        *lines, self._partial_line = (self._partial_line + self._log.read()).split("\n")
        for event in filter(None, map(demo_events.of_log, lines)):
            click.echo(event)

    def _has_tasks(self) -> bool:
        """Return True once `tessera up` has created the store and added the plan's tasks."""
        with suppress(TesseraError), options.opened(str(self._place.store), None, makes=False) as store:
            return bool(task_status.of_queue(store, DEFAULT_QUEUE))
        return False

    def _continues(self) -> bool:
        """Sleep for one poll interval, then return True if the demo should keep running.

        The demo stops when the user interrupts it or `tessera up` exits.
        """
        return not (self._stop.wait(POLL_SECONDS) or self._up.has_exited())

    def _link(self, store: Tessera) -> str:
        """Return a new single-use link that signs the user in to the web UI's page of agents."""
        address = service_address.find(str(self._place.store))
        if address is None:
            return "(the web UI is not running)"
        assert isinstance(store.door, LocalTransport)
        return sign_in_links.link(
            address, store.door.sign_in_token(sign_in_links.current_user(address)), "/admin/swarm"
        )

    def _invite(self, store: Tessera) -> None:
        """Print how to watch the demo. Only the first call prints anything."""
        if self._has_invited:
            return
        self._has_invited = True
        self.show_output()
        if sys.stdout.isatty():  # anything else may be a log, which must not get a sign-in link
            click.echo(
                "Watch or answer in your browser (the link signs you in, once), or in a second terminal:"
            )
            click.echo(f"  {self._link(store)}")
            click.echo(f"  {_command()} top --store {shlex.quote(str(self._place.store))}")

    def _answer(self, store: Tessera, asked: Question) -> None:
        name = "you" if self._is_interactive else "the scripted user"
        if asked.purpose == "review":
            pending = lookup.of_question(store, asked)
            click.echo("\n".join(demo_events.of_review(pending.review)))
            if choice := self._choose(store, asked, "Merge this change?", ("yes", "no")):
                verdict = Verdict(APPROVE if choice == "yes" else REJECT, "", ())
                store.answer(asked.question_id, questions.answer_for(pending.review, verdict), worker=name)
        elif choice := self._choose(store, asked, asked.question, asked.answer_schema["enum"]):
            store.answer(asked.question_id, choice, worker=name)

    def _choose(self, store: Tessera, asked: Question, prompt: str, choices: Sequence[str]) -> str | None:
        """Return the user's choice, or None if the question was answered elsewhere or the demo is ending."""
        prompt = labelled("question", f"{prompt} [{'/'.join(choices)}]")
        if not self._is_interactive:
            self._stop.wait(READING_SECONDS * self._is_paced)
            click.echo(f"{prompt} {choices[0]} (scripted answer)")
            return choices[0]

        def is_open() -> bool:
            return any(
                one.question_id == asked.question_id for one in blockers.all_open_questions(store, None)
            )

        while (typed := self._read(prompt, is_open)) is not None:
            if matches := [choice for choice in choices if typed and choice.startswith(typed)]:
                return matches[0]
        return None

    def _read(self, prompt: str, is_needed: Callable[[], bool]) -> str | None:
        """Show `prompt` and return the line that the user types, in lower case.

        Return None if `is_needed()` becomes false while waiting, or if the demo stops. Ctrl-D stops the demo.
        """
        termios.tcflush(sys.stdin, termios.TCIFLUSH)  # earlier keys must not approve a diff
        click.secho(f"{prompt} ", bold=True, nl=False)
        while self._continues():
            if not is_needed():
                click.echo("(answered elsewhere)")
                return None
            if select.select([sys.stdin], [], [], 0)[0]:
                if line := os.read(sys.stdin.fileno(), 1_024):
                    return line.decode(errors="replace").strip().lower()
                self._stop.set()
        click.echo()
        return None


def _conclude(place: scratch.Scratch, has_landed: bool) -> bool:
    """Print the git log, the test results and suggested next commands at the end of the demo.

    Return True if every task's branch was merged (`has_landed`) and the tests pass.
    """
    click.secho("\n$ git log --oneline", bold=True)
    click.echo(place.run("git", "log", "--oneline").stdout, nl=False)
    check = place.run(agent.CHECK, check=False)
    if check.returncode:
        click.echo(check.stderr)
        click.secho("The tests fail.", bold=True)
    elif has_landed:
        click.secho("Every task has landed in main, and the tests pass.", fg="green", bold=True)
    else:
        click.secho(f"\n$ tail -n {LOG_LINES_MAX} {place.log.name}", bold=True)
        click.echo("\n".join(place.log.read_text(errors="replace").splitlines()[-LOG_LINES_MAX:]))
        click.secho("Not every task has landed.", bold=True)
    directory = shlex.quote(str(place.directory))
    click.echo(_NEXT_STEPS.format(directory=directory, tessera=_command()))
    return has_landed and check.returncode == 0


def _command() -> str:
    """Return the shell command that runs this installation of Tessera."""
    script = Path(sys.executable).with_name("tessera")
    on_path = shutil.which("tessera")
    if on_path and (not script.exists() or script.samefile(on_path)):
        return "tessera"
    return shlex.join([str(script)] if script.exists() else [sys.executable, "-m", "tessera"])
