"""Find running Codex sessions, and send them wake-up prompts with `codex queue`.

Codex normally runs its conversations in a background server, which can list them. Some flags make Codex run
without the server: `--no-daemon`, `-c` and `--dangerously-bypass-hook-trust`. Such a session accepts queued
messages only after the user has sent a first message.

`home` is a configuration directory, such as `~/.codex`, and a thread is Codex's name for a conversation. The
module implements `session.Program`.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import psutil

from tessera.agent_programs.codex import CODEX
from tessera.agent_programs.record import table
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import instant_us
from tessera.wake import states
from tessera.wake.limits import HOOK_SECONDS_MAX
from tessera.wake.message_text import mentioned
from tessera.wake.processes import started
from tessera.wake.sessions import codex_server, running_programs
from tessera.wake.sessions.codex_server import NoServer, RpcError, ServerError, Thread, connected
from tessera.wake.sessions.session import Session, Status
from tessera.wake.sessions.transcripts import delivered_ids, last_lines, matching_entries
from tessera.wake.states import Result

PROGRAM: Final = CODEX.name
home_of: Final = CODEX.config_directory
HELD_SECONDS: Final = 1.0  # A message queued this long in an idle conversation is considered stuck.
LOCKS: Final = "thread-writer-locks"  # One ID.lock per open conversation, held by its runner.
_NO_TERMINAL: Final = frozenset({"exec", "e", "app-server", "exec-server", "mcp-server"})
_SETTINGS: Final = re.compile(r'"type":"(?:turn_context|thread_settings_applied)"')
_TURN_EVENT: Final = re.compile(
    r'\{[^{]*"type":"event_msg","payload":\{"type":"(task_started|task_complete|turn_aborted)"'
)


def find(homes: Iterable[Path]) -> list[Session]:
    """Return the conversation shown in each running Codex terminal UI.

    `codex exec` runs are excluded, because Codex drops messages queued for them.
    """
    terminals = list(filter(is_terminal, running_programs.processes(PROGRAM)))
    if not terminals:
        return []
    return [session for home in homes for session in _of_home(home, terminals)]


def in_process(home: Path, pid: int) -> list[Session]:
    """Return the conversation that a terminal shows, or those of an editor that have had a message."""
    process = running_programs.with_pid(PROGRAM, pid)
    if process is None:
        return []
    if serves_editor(process):
        used = (
            candidate for candidate in _standalone(home, [process]) if transcript(home, candidate.session_id)
        )
        return [replace(session, place="editor") for session in used]
    return list(_of_home(home, [process])) if is_terminal(process) else []


def is_terminal(process: psutil.Process) -> bool:
    """Return True if a Codex process is a terminal UI."""
    words = running_programs.words(process)
    return bool(words) and _NO_TERMINAL.isdisjoint(words[1:])


def serves_editor(process: psutil.Process) -> bool:
    """Return True if a Codex process is a server for one client, and not the one that terminals share."""
    words = running_programs.words(process)
    is_shared = any("unix://" in word or word == "--managed-daemon" for word in words)
    return "app-server" in words and not is_shared


def _of_home(home: Path, terminals: list[psutil.Process]) -> Iterable[Session]:
    """Return the latest conversation of each Codex process that uses the config directory `home`.

    A process can have several open conversations, because the previous one stays open for a minute after
    `/new`.
    """
    served = list(_served(home, terminals))
    pids = {session.pid for session in served}
    standalone = _standalone(home, [terminal for terminal in terminals if terminal.pid not in pids])
    opened = sorted([*served, *standalone], key=lambda session: opened_at(home, session.session_id))
    latest_by_pid = {session.pid: session for session in opened}
    return latest_by_pid.values()


def _served(home: Path, terminals: list[psutil.Process]) -> Iterator[Session]:
    """Yield a session for each conversation that runs in the Codex background server."""
    with suppress(ServerError), connected(home) as server:
        for thread in server.threads():
            terminal = None
            if thread.is_interactive:
                terminal = _terminal(server.terminal_port(thread.id), thread, terminals)
            if terminal is not None:
                yield from _session(
                    home,
                    terminal,
                    thread.id,
                    folder=thread.cwd,
                    status=thread.session_status,
                    version=thread.cli_version,
                    address=str(codex_server.socket_path(home)),
                )


def _standalone(home: Path, terminals: list[psutil.Process]) -> Iterator[Session]:
    """Yield the sessions of Codex processes that run without Codex's shared daemon.

    Such a process keeps a lock file open for each conversation, named after the conversation's id.
    """
    for name, terminal in running_programs.holders(os.path.realpath(home / LOCKS), terminals).items():
        thread_id = name.removesuffix(".lock")
        metadata = _first_line(home, thread_id)
        if isinstance(metadata.get("source", ""), str):  # For a subagent, `source` is an object.
            yield from _session(
                home,
                terminal,
                thread_id,
                folder=metadata.get("cwd") or running_programs.folder(terminal),
                version=str(metadata.get("cli_version", "")),
            )


def _terminal(port: int | None, thread: Thread, terminals: Iterable[psutil.Process]) -> psutil.Process | None:
    """Return the Codex terminal UI process that shows a conversation, or None.

    If Codex reported a `port` for the conversation, pick the process that listens on it. Otherwise, pick any
    that runs in the conversation's directory.
    """
    if port is not None:
        return running_programs.listener(port, terminals)
    return next((process for process in terminals if running_programs.folder(process) == thread.cwd), None)


def _session(home: Path, terminal: psutil.Process, thread_id: str, **metadata: Any) -> Iterator[Session]:
    process_start = started(terminal.pid)
    if process_start is not None:  # The process may have just exited.
        yield Session(
            program=PROGRAM,
            session_id=thread_id,
            pid=terminal.pid,
            started=process_start,
            home=str(home),
            executable=running_programs.executable(terminal),
            **metadata,
        )


def is_unattended(home: Path, thread_id: str) -> bool:
    """Return True for the conversation of a subagent or of `codex exec`."""
    source = _first_line(home, thread_id).get("source", "")
    return source == "exec" or not isinstance(source, str)


def open_threads(home: Path) -> set[str]:
    """Return the ids of the conversations that are open in any process, or were when it was killed."""
    return {path.stem for path in (home / LOCKS).glob("*.lock")}


def opened_at(home: Path, thread_id: str) -> float:
    """Return the Unix time at which a conversation was opened, or 0 if it is closed."""
    try:
        return (home / LOCKS / f"{thread_id}.lock").stat().st_mtime
    except OSError:
        return 0.0


def transcript(home: Path, thread_id: str) -> Path | None:
    """Return the path of a conversation's transcript, or None before the first message."""
    return next((home / "sessions").glob(f"*/*/*/rollout-*-{thread_id}.jsonl"), None)


def recorded_status(home: Path, thread_id: str, since: float = 0) -> Status:
    """Return a conversation's status according to its transcript, for a Codex without a server.

    A turn that began before the Unix time `since` has ended, even if a crash kept that from being recorded.
    """
    path = transcript(home, thread_id)
    if path is None:
        return "unknown"
    events = list(filter(None, map(_TURN_EVENT.match, last_lines(path))))
    # The end of a turn is always near the end of the transcript, but the start of a long turn is not.
    if not events:
        return "busy"
    last = events[-1]
    is_in_turn = last[1] == "task_started" and not _predates(last.string, since)
    return "busy" if is_in_turn else "idle"


def is_read_only(home: Path, thread_id: str) -> bool:
    """Return True if a Codex conversation is in plan mode, or if its sandbox allows no writes."""
    path = transcript(home, thread_id)
    settings: dict[str, Any] = {}
    for entry in matching_entries(path, _SETTINGS) if path else ():
        payload = table(entry, "payload")
        settings = (
            payload if entry.get("type") == "turn_context" else table(payload, "thread_settings") or settings
        )
    files = table(settings, "permission_profile", "file_system")
    may_write = any(table(rule).get("access") == "write" for rule in files.get("entries", ()))
    is_confined = files.get("type") == "restricted" and not may_write
    return is_confined or table(settings, "collaboration_mode").get("mode") == "plan"


def _predates(line: str, since: float) -> bool:
    with suppress(ValueError, LookupError, TypeError):
        return instant_us(json.loads(line)["timestamp"]) < since * SECOND_US
    return False


def _first_line(home: Path, thread_id: str) -> dict[str, Any]:
    """Return the conversation metadata in a transcript's first line."""
    path = transcript(home, thread_id)
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        if path is not None:
            with path.open("rb") as file:
                return dict(json.loads(file.readline())["payload"])
    return {}


async def deliver(session: Session, message_id: str, text: str) -> Result:
    """Add the text to the conversation's queue.

    Codex submits the text as a prompt when the conversation is idle.
    """
    return await asyncio.to_thread(_queue, session, text)


def _queue(session: Session, text: str) -> Result:
    if started(session.pid) != session.started:
        return Result(states.LOST, "owner_ended")
    if not session.address and transcript(Path(session.home), session.session_id) is None:
        return Result(states.NOT_READY, "no_first_message")
    command = [session.executable, "queue", f"--thread={session.session_id}", f"--message={text}"]
    try:
        completed = subprocess.run(  # noqa: S603 - the session's own executable
            command,
            env={**os.environ, "CODEX_HOME": session.home},
            cwd=session.home,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            timeout=HOOK_SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return Result(states.STAGED, "command_timeout")
    except OSError as error:
        return Result(states.NOT_READY, f"command_not_run: {error.strerror}")
    if completed.returncode != 0:
        stderr = completed.stderr.decode(errors="replace").strip().partition("\n")[0]
        return Result(states.NOT_READY, f"command_exit_{completed.returncode}: {stderr[:150]}")
    return Result(states.WRITTEN)


async def interrupt(session: Session, message_id: str, text: str) -> Result:
    """Add the text to the conversation's current turn, or to its queue if it has no turn that can take it."""
    steered = await asyncio.to_thread(_steer, session, text) if session.address else None
    return steered or await deliver(session, message_id, text)


def _steer(session: Session, text: str) -> Result | None:
    """Send the text into the current turn. Return None if Codex has certainly not accepted it."""
    turn_id = None
    try:
        with connected(Path(session.home)) as server:
            turn_id = server.current_turn(session.session_id)
            if turn_id is None:
                return None
            server.steer(session.session_id, turn_id, text)
    except RpcError:
        return None
    except ServerError:
        return None if turn_id is None else Result(states.STAGED, "inbox_silent")
    return Result(states.WRITTEN)


async def taken(session: Session, message_ids: Iterable[str]) -> set[str]:
    """Return the prompt ids in `message_ids` that appear in the Codex session's transcript.

    The other prompts may be stuck in Codex's input queue, which pauses when the user interrupts a turn. This
    function also tries to resume that queue.
    """
    wanted = set(message_ids)
    received = await asyncio.to_thread(_delivered, session, wanted)
    if session.address and wanted - received:
        await _start_stuck_prompt(session, wanted - received)
    return received


def _delivered(session: Session, message_ids: set[str]) -> set[str]:
    path = transcript(Path(session.home), session.session_id)
    return set() if path is None else message_ids.intersection(delivered_ids(path))


async def _start_stuck_prompt(session: Session, message_ids: set[str]) -> None:
    """Make Codex process a wake-up prompt that is stuck in Codex's own message queue.

    When the agent is interrupted, Codex pauses that queue until the user sends a message. If the queue also
    contains the user's own messages, this function leaves it paused.
    """
    held = await asyncio.to_thread(_stuck_prompt, session, message_ids)
    if held is not None:
        await asyncio.sleep(HELD_SECONDS)
        if await asyncio.to_thread(_stuck_prompt, session, message_ids) == held:
            await asyncio.to_thread(_start, session, held)


def _stuck_prompt(session: Session, message_ids: set[str]) -> str | None:
    """Find a wake-up prompt that is stuck at the front of an idle Codex session's input queue.

    Return Codex's id for the prompt, or None if none of `message_ids` is stuck. Also return None if the queue
    holds a message from the user, because resuming the queue would run that message too.
    """
    with suppress(ServerError), connected(Path(session.home)) as server:
        if server.thread(session.session_id).session_status == "idle":
            waiting = server.queue(session.session_id)
            wake_ids = [mentioned(item.text) for item in waiting]  # Empty for a message from the user.
            if all(wake_ids) and wake_ids and message_ids.intersection(wake_ids[0]):
                return waiting[0].id
    return None


def _start(session: Session, queued_id: str) -> None:
    with suppress(ServerError), connected(Path(session.home)) as server:
        server.start_queued(session.session_id, queued_id)


def diagnose(home: Path) -> str | None:
    """Explain why Tessera cannot list the Codex sessions that use the config directory `home`.

    Returns None if there is no problem or Codex is not running.
    """
    try:
        with connected(home) as server:
            for thread in server.threads():
                server.terminal_port(thread.id)
                if thread.is_interactive:
                    server.queue(thread.id)
    except NoServer:
        return None
    except ServerError as error:
        return f"unexpected response from the Codex server for {home} (unsupported version?): {error}"
    return None
