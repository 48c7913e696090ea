"""Codex. It keeps a queue of messages for each conversation, and `codex queue` adds one to it.

A server in the background runs the turns of most terminals and tells which conversations are open. A terminal
runs its turns itself if it was started with `--no-daemon`, `-c` or `--dangerously-bypass-hook-trust`. Its
conversation takes messages only after the person has sent a first one.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import psutil

from tessera.wake import states
from tessera.wake.endpoints.protocol import Result
from tessera.wake.limits import HOOK_SECONDS_MAX
from tessera.wake.message_text import mentioned
from tessera.wake.processes import started
from tessera.wake.sessions import codex_server, running_programs
from tessera.wake.sessions.codex_server import NoServer, Thread, Unanswered, connected
from tessera.wake.sessions.config_folders import home_of as home_of_program
from tessera.wake.sessions.session import Session
from tessera.wake.sessions.transcripts import given

PROGRAM: Final = "codex"
HELD_SECONDS: Final = 1.0  # after which a message that still waits in an idle conversation is held back
_LOCKS: Final = "thread-writer-locks"  # a file ID.lock for each open conversation, held by who runs its turns
_NO_TERMINAL: Final = frozenset({"exec", "e", "app-server", "exec-server", "mcp-server"})


def home_of(environ: Mapping[str, str]) -> Path:
    """`CODEX_HOME`, or `.codex` in the user's home."""
    return home_of_program(PROGRAM, environ)


def find(homes: Iterable[Path]) -> list[Session]:
    """The conversation that each open terminal shows. Runs of `codex exec` are left out, for Codex loses what
    is queued for them.
    """
    terminals = [
        process
        for process in running_programs.processes(PROGRAM)
        if _NO_TERMINAL.isdisjoint(running_programs.words(process)[1:])
    ]
    if not terminals:
        return []
    return [session for home in homes for session in _of_home(home, terminals)]


def _of_home(home: Path, terminals: list[psutil.Process]) -> Iterable[Session]:
    """One session for each terminal: the conversation that was opened last. After `/new` the one before stays
    open for a minute.
    """
    served = list(_served(home, terminals))
    pids = {session.pid for session in served}
    alone = _alone(home, [terminal for terminal in terminals if terminal.pid not in pids])
    opened = sorted([*served, *alone], key=lambda session: _opened(home, session.session_id))
    return {session.pid: session for session in opened}.values()


def _served(home: Path, terminals: list[psutil.Process]) -> Iterator[Session]:
    """The conversations whose turns the server runs."""
    with suppress(Unanswered), connected(home) as server:
        for thread in server.threads():
            terminal = None
            if thread.is_a_persons:
                terminal = _terminal(server.terminal_port(thread.id), thread, terminals)
            if terminal is not None:
                yield from _session(
                    home,
                    terminal,
                    thread.id,
                    folder=thread.cwd,
                    status=thread.doing,
                    version=thread.cli_version,
                    address=str(codex_server.socket_path(home)),
                )


def _alone(home: Path, terminals: list[psutil.Process]) -> Iterator[Session]:
    """The conversations whose turns a terminal runs itself: it holds a file for each."""
    for name, terminal in running_programs.holders(os.path.realpath(home / _LOCKS), terminals).items():
        thread_id = name.removesuffix(".lock")
        about = _first_line(home, thread_id)
        if isinstance(about.get("source", ""), str):  # of an agent that a session started it is an object
            yield from _session(
                home,
                terminal,
                thread_id,
                folder=about.get("cwd") or running_programs.folder(terminal),
                version=str(about.get("cli_version", "")),
            )


def _terminal(port: int | None, thread: Thread, terminals: Iterable[psutil.Process]) -> psutil.Process | None:
    """The terminal that shows a conversation, by the port on which it offers its tools. Where Codex tells no
    port, any terminal that works in the same folder is taken for it.
    """
    if port is not None:
        return running_programs.listener(port, terminals)
    return next((one for one in terminals if running_programs.folder(one) == thread.cwd), None)


def _session(home: Path, terminal: psutil.Process, thread_id: str, **about: Any) -> Iterator[Session]:
    since = started(terminal.pid)
    if since is not None:  # it may have ended just now
        yield Session(
            program=PROGRAM,
            session_id=thread_id,
            pid=terminal.pid,
            started=since,
            home=str(home),
            executable=running_programs.executable(terminal),
            **about,
        )


def _opened(home: Path, thread_id: str) -> float:
    try:
        return (home / _LOCKS / f"{thread_id}.lock").stat().st_mtime
    except OSError:
        return 0.0


def transcript(home: Path, thread_id: str) -> Path | None:
    """The conversation's transcript. There is one as soon as somebody has sent something."""
    return next((home / "sessions").glob(f"*/*/*/rollout-*-{thread_id}.jsonl"), None)


def _first_line(home: Path, thread_id: str) -> dict[str, Any]:
    """What a transcript says of its conversation."""
    path = transcript(home, thread_id)
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        if path is not None:
            with path.open("rb") as file:
                about: dict[str, Any] = json.loads(file.readline())["payload"]
                return dict(about)
    return {}


async def deliver(session: Session, message_id: str, text: str) -> Result:
    """Add the text to the conversation's queue. Codex begins a turn with it as soon as none is under way."""
    return await asyncio.to_thread(_queue, session, text)


def _queue(session: Session, text: str) -> Result:
    if started(session.pid) != session.started:
        return Result(states.LOST, "owner_ended")
    if not session.address and transcript(Path(session.home), session.session_id) is None:
        return Result(states.NOT_READY, "no_first_message")
    command = [session.executable, "queue", f"--thread={session.session_id}", f"--message={text}"]
    try:
        ran = subprocess.run(  # noqa: S603 - the program that the session runs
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
    if ran.returncode != 0:
        said = ran.stderr.decode(errors="replace").strip().partition("\n")[0]
        return Result(states.NOT_READY, f"command_exit_{ran.returncode}: {said[:150]}")
    return Result(states.WRITTEN)


async def taken(session: Session, message_ids: Iterable[str]) -> set[str]:
    """Those that the conversation's transcript shows as given to the model. A wake that Codex holds back in
    its queue is let go by this.
    """
    asked = set(message_ids)
    found = await asyncio.to_thread(_given, session, asked)
    if session.address and asked - found:
        await _let_go(session, asked - found)
    return found


def _given(session: Session, message_ids: set[str]) -> set[str]:
    path = transcript(Path(session.home), session.session_id)
    return set() if path is None else message_ids.intersection(given(path))


async def _let_go(session: Session, message_ids: set[str]) -> None:
    """After somebody has interrupted a turn, Codex holds the queue back until that person sends something. A
    turn is begun with a wake that waits there, unless the person's own messages wait too.
    """
    held = await asyncio.to_thread(_held, session, message_ids)
    if held is not None:
        await asyncio.sleep(HELD_SECONDS)
        if await asyncio.to_thread(_held, session, message_ids) == held:
            await asyncio.to_thread(_start, session, held)


def _held(session: Session, message_ids: set[str]) -> str | None:
    """The first message in an idle conversation's queue, if it is one of these and only wakes wait there."""
    with suppress(Unanswered), connected(Path(session.home)) as server:
        if server.thread(session.session_id).doing == "idle":
            waiting = server.queue(session.session_id)
            ids = [mentioned(one.text) for one in waiting]
            if all(ids) and ids and message_ids.intersection(ids[0]):
                return waiting[0].id
    return None


def _start(session: Session, queued_id: str) -> None:
    with suppress(Unanswered), connected(Path(session.home)) as server:
        server.start_queued(session.session_id, queued_id)


def complaint(home: Path) -> str | None:
    """What keeps the sessions of a configuration folder from being found, for people. None if nothing does,
    or Codex does not run.
    """
    try:
        with connected(home) as server:
            for thread in server.threads():
                server.terminal_port(thread.id)
                if thread.is_a_persons:
                    server.queue(thread.id)
    except NoServer:
        return None
    except Unanswered as error:
        return f"Codex's server of {home} answers otherwise than the releases that Tessera knows: {error}"
    return None
