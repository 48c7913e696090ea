"""Decide what follows an agent's turn: the task's result, another prompt, or a question to a person.

An agent states its outcome in a `Report`, with the `report` tool or a marker such as `DONE`. If that is
missing or doubtful, the agent is reminded once, and then the task is *parked* to wait for a person. `saved`
is the attempt's checkpoint, and a task's *handover* has its notes and questions.

Why: docs/decisions/coding-agents.md#an-agent-reports-its-outcome
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.api.prompt_sections import bullets
from tessera.core.purposes import FOR_PERSON
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.landing.lifecycle.agent_checkpoint import (
    ACCEPT,
    Checkpoint,
    Outcome,
    Report,
    Reporting,
    Undecided,
    Working,
)
from tessera.landing.lifecycle.held_change import change_of
from tessera.landing.lifecycle.team_tasks import is_held
from tessera.landing.lifecycle.work import fitted
from tessera.queue.models import Handover, Question
from tessera.repository import transcript
from tessera.repository.git.worktree import Worktree
from tessera.repository.processes import strays
from tessera.team.agents import prompts
from tessera.worker import Context, Park

MESSAGE_BYTES_MAX: Final = 4_000  # of an agent's message in a question
SAVED_BYTES_MAX: Final = 24_000  # of a report's message in the checkpoint
EXIT_SECONDS: Final = 1  # for background commands that are about to exit
BACKGROUND_SECONDS: Final = 60  # the wait for background commands after a reminder
POLL_SECONDS: Final = 0.25
_MISSING: Final = "The turn ended without a report of the task's outcome."
_STALE: Final = "Files changed after the outcome was reported."
_CHANGED: Final = "The report says that no change is needed, but files have changed."
_RUNNING: Final = "The turn ended while background commands were running, so files may be incomplete."
_GIVEN_UP: Final = "The changes are the same as those that an earlier attempt gave up on."
_LINE_START: Final = r"(?:^|\r)[ \t*`_#\u2600-\u27bf\ufe0f\U0001f300-\U0001faff]*"  # Markdown and emoji
# In order of precedence. Each pattern captures the report's message, and allows Markdown around the marker.
_UNFINISHED: Final[dict[Outcome, str]] = {
    "gave_up": rf"{_LINE_START}FAILED[*`_]*:[ *]*(.*)",
    "need_input": rf"{_LINE_START}NEED INPUT[*`_]*:[ *]*(.*)",
}
_FINISHED: Final[dict[Outcome, str]] = {
    "done": r"\A(.*)^[ *`_#]*DONE[\s*`_.]*\Z",
    "no_change": r"\A(.*)^[ *`_#]*NO CHANGE[\s*`_.]*\Z",
}
COMMAND_CHARS_MAX: Final = 200
_LISTENING: Final = "0A"  # a socket's state in /proc/net/tcp


class Ending:
    """Receives an agent's reports during one lease, and judges the end of each turn. All methods block."""

    def __init__(self, context: Context, saved: Checkpoint, worktree: Worktree) -> None:
        self._context = context
        self._saved = saved
        self._worktree = worktree
        self._redact = transcript.current().redact
        self._is_read_only = change_of(context).assignment.is_read_only  # its files do not matter
        self._background: Background | None = None
        self.report: Report | None = None
        self._reminded: set[str] = set()
        self._stopped: list[str] = []  # the unfinished background jobs of a plain command
        self._before_reminder = ""  # the final message of the turn that had no report
        if not saved.session:  # the first prompt has these answers
            saved.seen = [asked.question_id for asked in _asked(context.handover) if asked.answered_at]

    def begin(self) -> None:
        """Note the agent program's own processes. Call this just before its first prompt."""
        self._background = Background(self._worktree.path)

    def receive(self, report: Report) -> None:
        """Record a call of the `report` tool. A report that could end the task now survives a crash."""
        self._saved.justification = fitted(self._redact(report.justification or ""), MESSAGE_BYTES_MAX // 2)
        intent = self._redact(report.intended_failure or "")
        self._saved.intended_failure = fitted(intent, MESSAGE_BYTES_MAX // 4)
        self.report = report = Report(report.outcome, self._redact(report.message), self._changes())
        is_final = report.is_success and not (
            self._unseen() or self._running(seconds=0) or self._contradiction(report)
        )
        fits = fitted(report.message, SAVED_BYTES_MAX) == report.message
        is_decisive = is_final or report.outcome == "gave_up"
        self._saved.phase = Reporting(report) if fits and is_decisive else Working()
        self._saved.save(self._context)

    def forget(self) -> None:
        """Discard the agent's report, because it has been given another prompt."""
        self.report = None
        if isinstance(self._saved.phase, Reporting | Undecided):
            self._saved.phase = Working()
            self._saved.save(self._context)

    def after_turn(self, message: str) -> Report | Park | str:
        """Return the task's outcome, a question for a person, or the agent's next prompt.

        `message` is the turn's final message.
        """
        message = self._redact(message)
        next_step = self._unfinished(message) or self._new_answers() or self._judge(message)
        if isinstance(next_step, str):
            self.forget()
        else:
            self.report = None
            self._before_reminder = ""
        return next_step

    def await_jobs(self, group: int) -> None:
        """Give the background jobs in a plain command's process `group` time to finish after it."""
        self._reminded.add(_RUNNING)  # a command cannot be reminded
        self._stopped = self._running(BACKGROUND_SECONDS, group)

    def after_command(self, output: str) -> Report | Park:
        """Return the outcome of a plain command that exited with code 0, or a question for a person."""
        output = self._redact(output)
        if step := self._unfinished(output):
            return step
        if self._stopped:
            return self._leave_to_person(f"{_RUNNING}\n- {self._redact(self._stopped[-1])}\n", output)
        if self._saved.given_up and self._changes() in self._saved.given_up:
            return self._leave_to_person(_GIVEN_UP, output)
        return Report("no_change", output)  # the outcome is ignored if there is a commit

    def open_question(self) -> Question | None:
        """Return a question that the agent asked with `ask` and that has no answer yet, or None."""
        return next((question for question in self._unseen() if not question.answered_at), None)

    def _unfinished(self, message: str) -> Report | Park | None:
        """Return the next step if the agent gave up, waits for an answer, or no longer has the task."""
        if not is_held(self._context):  # it has parked or split the task
            return Report("need_input")
        report = _marked_in(message, success=False) or self.report
        if report and report.outcome == "gave_up":
            return Report("gave_up", report.message or message)
        if asked := self.open_question():
            return Park(asked.question, input_schema=asked.answer_schema or {})  # reuses the open question
        if report and report.outcome == "need_input":
            # Quoting keeps the text from passing for one of Tessera's own questions.
            return Park(f'The agent asks: "{fitted(report.message or message, MESSAGE_BYTES_MAX)}"')
        return None

    def _new_answers(self) -> str | None:
        """Return a prompt with the answers that arrived while the agent worked, or None."""
        answered = [question for question in self._unseen() if question.answered_at]
        self._saved.seen += [question.question_id for question in answered]
        news = [f"{question.question}\n{prompts.answered(question)}" for question in answered]
        return prompts.resumed(news) if news else None

    def _judge(self, message: str) -> Report | Park | str:
        """Accept a report of success, or else remind the agent once of each problem and then ask a person."""
        report = self.report
        if marked := _marked_in(message, success=True):
            message = marked.message
            report = Report(marked.outcome, report.message if report else "", self._changes())
        elif report is None and self._saved.exit_decides:
            report = Report("done", "", self._changes())
        texts = [text for text in (report and report.message, self._before_reminder, message) if text]
        everything = "\n\n".join(dict.fromkeys(texts))
        if running := self._running(BACKGROUND_SECONDS if _RUNNING in self._reminded else EXIT_SECONDS):
            problem = _RUNNING
        elif report is None:
            problem = _MISSING
            self._before_reminder = self._before_reminder or message
        elif report.changes != self._changes():
            problem = _STALE
        elif not (problem := self._contradiction(report)):
            # With changes, the text becomes a commit message. Without, the agent's words are the result.
            summary = (report.message or message) if report.changes else ""
            return Report(report.outcome, summary or everything)
        details = f"{problem}\n{fitted(self._redact(bullets(running)), MESSAGE_BYTES_MAX // 2)}"
        if problem in self._reminded or problem == _GIVEN_UP:
            return self._leave_to_person(details.strip(), everything)
        self._reminded.add(problem)
        return f"{details}\n{prompts.REMINDER}"

    def _contradiction(self, report: Report) -> str:
        """Return why the worktree contradicts a report of success, or an empty string."""
        if report.changes in self._saved.given_up:
            return _GIVEN_UP
        denies_changes = report.outcome == "no_change" and report.changes
        return (
            _CHANGED if denies_changes and (not self._saved.includes or self._worktree.has_changes()) else ""
        )

    def _leave_to_person(self, problem: str, message: str) -> Park:
        outcome: Final = "done" if self._changes() else "no_change"
        self._saved.phase = Undecided(Report(outcome, fitted(message, SAVED_BYTES_MAX)))
        return Park(
            f"{problem} The agent's final message:\n\n{fitted(message, MESSAGE_BYTES_MAX) or '(none)'}\n\n"
            f"Answer `{ACCEPT}` to take its work as it is. Any other answer is sent to the agent.",
            purpose="general",
            subject=FOR_PERSON,
        )

    def _running(self, seconds: float, group: int | None = None) -> list[str]:
        """Wait up to `seconds` for background commands. After a reminder, servers no longer count."""
        assert self._background is not None
        if self._is_read_only:
            return []
        servers = _RUNNING not in self._reminded
        while (commands := self._background.commands(servers=servers, group=group)) and seconds > 0:
            self._context.wait(POLL_SECONDS)
            seconds -= POLL_SECONDS
        return commands

    def _changes(self) -> str:
        """Return a digest of the worktree's changes, or "" if there are none or they do not matter."""
        return "" if self._is_read_only else self._worktree.digest_of_changes(self._saved.worktree.base)

    def _unseen(self) -> list[Question]:
        handover = self._context.store.handover(self._context.lease.task_id)
        since = change_of(self._context).since
        in_this_round = (question for question in _asked(handover) if question.asked_at >= since)
        return [question for question in in_this_round if question.question_id not in self._saved.seen]


def _asked(handover: Handover) -> list[Question]:
    """Return the questions that the agent asked with `ask`, as opposed to those of its worker."""
    return [
        question for question in handover.questions if question.park is None and question.purpose == "general"
    ]


def _marked_in(message: str, *, success: bool) -> Report | None:
    """Return the report of a marker in an agent's final message, or None if there is no marker.

    With `success`, look for `DONE` and `NO CHANGE`. Otherwise look for `FAILED:` and `NEED INPUT:`.
    """
    message = re.sub(r"\x1b\[[\d;]*[mK]", "", message)  # terminal colors
    for outcome, pattern in (_FINISHED if success else _UNFINISHED).items():
        if marker := re.search(pattern, message, re.MULTILINE | re.DOTALL):
            return Report(outcome, marker[1].strip() if success else marker[1].strip(" *\n"))
    return None


class Background:
    """Separates an agent's commands from its own processes. Create it before the agent gets its prompt.

    Agent programs start each command in a new Unix session, and a shell's `&` redirects stdin from /dev/null.
    Neither applies to helpers such as MCP servers and language servers.
    """

    def __init__(self, worktree: Path) -> None:
        self._worktree = worktree
        self._own = self._sessions()

    def commands(self, *, servers: bool = True, group: int | None = None) -> list[str]:
        """Return the running command lines. Without `servers`, omit programs that listen on a TCP port.

        With the process `group` of a plain command, return only what its shell started with `&`.
        """
        command_lines = {}
        omitted = set(self._own)
        for process, session in self._sessions().items():
            with suppress(*PROCESS_ERRORS):  # the process has exited
                is_job = group in (None, os.getpgid(process.pid)) and _has_null_input(process.pid)
                if process not in omitted and (is_job or (not group and session not in self._own.values())):
                    command_lines[process] = " ".join(process.cmdline())[-COMMAND_CHARS_MAX:]
                    if not servers and _listens(process):
                        omitted.update([process], process.parents(), process.children(recursive=True))
        return [line for process, line in command_lines.items() if process not in omitted]

    def _sessions(self) -> dict[psutil.Process, int]:
        sessions = {}
        for pid in (int(identity.partition(":")[0]) for identity in strays.in_scope(self._worktree, "")):
            with suppress(*PROCESS_ERRORS):
                sessions[psutil.Process(pid)] = os.getsid(pid)
        return sessions


def _has_null_input(pid: int) -> bool:
    if psutil.LINUX:
        return os.path.realpath(f"/proc/{pid}/fd/0") == os.devnull
    # psutil lists only regular files. macOS includes lsof, though not on every PATH.
    command = [shutil.which("lsof") or "/usr/sbin/lsof", "-nPa", "-d0", f"-p{pid}", "-Fn"]
    return b"n/dev/null" in subprocess.run(command, capture_output=True, check=False).stdout.splitlines()  # noqa: S603


def _listens(process: psutil.Process) -> bool:
    if not psutil.LINUX:
        return any(connection.status == psutil.CONN_LISTEN for connection in process.net_connections())
    proc = Path(f"/proc/{process.pid}")  # psutil does not see into a sandbox's network namespace
    files = {file.resolve().name for file in (proc / "fd").iterdir()}
    rows = (line.split() for table in proc.glob("net/tcp*") for line in table.read_text().splitlines())
    # Column 3 is a socket's state, and column 9 is its inode.
    return any(row[3] == _LISTENING and f"socket:[{row[9]}]" in files for row in rows)
