"""A tmux pane. The text goes in as one guarded paste, and the Enter as another, only after the screen has
shown the wake alone in the composer.

A pane is named by its server's socket, process and start and by its own id and process, compared inside
the server in the same queue as the paste: pane ids start anew with each server, and a paste into a dead
pane ends a whole server of tmux 3.3a. `send-keys` is never used: it goes elsewhere in copy mode, and to
every pane when panes are synchronised.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
from typing import Any, Final

import msgspec

from tessera.core.clock_and_chance import Runtime
from tessera.wake import foreground, states
from tessera.wake.deliveries import Delivery
from tessera.wake.endpoints import screen_judge
from tessera.wake.endpoints.protocol import HERE, Gate, Result, Standing
from tessera.wake.endpoints.screen_judge import Manner, Screen
from tessera.wake.foreground import SHELLS as SHELLS
from tessera.wake.limits import (
    ENTER_PAUSES_US,
    LOOK_SECONDS,
    PLAIN_LINE_BYTES_MAX,
    QUICK_ENTER_US,
    QUIET_SECONDS,
    TMUX_SECONDS_MAX,
)
from tessera.wake.message_text import frame, one_line
from tessera.wake.rows import EndpointRow, MessageRow
from tessera.wake.submission import Do, Look, Submission

_SEEN: Final = (
    "seen #{pane_id} #{pane_pid} #{pid} #{start_time} #{pane_dead} #{pane_in_mode} #{pane_input_off} "
    "#{cursor_flag} #{cursor_x} #{cursor_y} #{pane_width} #{session_id} #{pane_tty}"
)
_CLIENT: Final = "client #{client_activity} #{client_control_mode} #{session_id} #{pane_id}"


class Gone(Exception):
    """There is no such pane any more."""


class TmuxTarget(msgspec.Struct, frozen=True):
    """What names a pane, and how its application takes text."""

    socket: str
    server_pid: str
    server_start: str
    pane: str
    pane_pid: str
    bracketed: bool = False  # whether it asks for bracketed paste; else a wake is typed as one line
    promptless: bool = False
    allow_shell: bool = False


class Seen(msgspec.Struct, frozen=True):
    """One look at a pane."""

    ids: tuple[str, str, str, str]
    dead: bool
    in_mode: bool
    input_off: bool
    terminal: str  # its device
    cursor: tuple[str, str, str]  # whether it is shown, its column and its row, as tmux says them
    last_keys: int  # of whoever looks at this pane, in seconds since 1970; 0: nobody does
    remote_keys: (
        bool  # whether somebody may type there through a control client, whose keys tmux does not date
    )
    screen: Screen


def run_tmux(socket: str, *words: str, given: bytes | None = None) -> str:
    """One call of tmux on the server of a socket; raises Gone when there is no server or no pane."""
    called = subprocess.run(  # noqa: S603 - tmux with our own words
        ["tmux", "-u", "-S", socket, *words],  # noqa: S607
        input=given,
        capture_output=True,
        timeout=TMUX_SECONDS_MAX,
        check=False,
        env={**os.environ, "LC_ALL": "C.UTF-8"},
    )
    if called.returncode != 0:
        raise Gone(called.stderr.decode(errors="replace").strip()[:160] or "tmux refused")
    return called.stdout.decode("utf-8", errors="replace")


def look(socket: str, pane: str) -> Seen:
    """The pane and its screen, in one call."""
    out = run_tmux(
        socket,
        "list-clients",
        "-F",
        _CLIENT,
        ";",
        "display-message",
        "-p",
        "-t",
        pane,
        _SEEN,
        ";",
        "capture-pane",
        "-p",
        "-e",
        "-N",
        "-t",
        pane,
    ).split("\n")
    clients = []
    while out and out[0].startswith("client "):
        clients.append(out.pop(0).split(" ")[1:])
    fields = out.pop(0).split(" ", 13) if out else []
    if len(fields) < 14 or fields[1] != pane:  # tmux answers for a missing pane with empty fields
        raise Gone("there is no such pane")
    keys = [int(activity) for activity, control, _, current in clients if control != "1" and current == pane]
    remote = any(control == "1" and session == fields[12] for _, control, session, _ in clients)
    cursor = (int(fields[9]), int(fields[10])) if fields[8] == "1" else None
    return Seen(
        ids=(fields[1], fields[2], fields[3], fields[4]),
        dead=fields[5] == "1",
        in_mode=fields[6] != "0",
        input_off=fields[7] == "1",
        terminal=fields[13],
        cursor=(fields[8], fields[9], fields[10]),
        last_keys=max(keys, default=0),
        remote_keys=remote,
        screen=Screen(
            rows=tuple(screen_judge.cells(row) for row in out), cursor=cursor, width=int(fields[11])
        ),
    )


def target_of(socket: str, pane: str, **options: bool) -> TmuxTarget:
    """The target that names a pane as it is now."""
    pane_id, pane_pid, server_pid, start = look(socket, pane).ids
    return TmuxTarget(
        socket=socket, server_pid=server_pid, server_start=start, pane=pane_id, pane_pid=pane_pid, **options
    )


def _now_us() -> int:
    """The time in which a pane's application lives, which no test scripts."""
    return int(asyncio.get_running_loop().time() * 1e6)


class TmuxEndpoint:
    """One registered pane."""

    def __init__(self, row: EndpointRow, runtime: Runtime) -> None:
        self._target = msgspec.convert(msgspec.json.decode(row.target), TmuxTarget)
        self._runtime = runtime
        self._bracketed = self._target.bracketed or row.harness in ("claude", "codex")
        self._pause_us = QUICK_ENTER_US if row.harness == "other" else ENTER_PAUSES_US[0]
        self._manner = Manner(promptless=self._target.promptless, shell=self._target.allow_shell)

    async def identify(self) -> Standing:
        """Live while the same pane of the same server runs something that is no shell."""
        try:
            seen = await self._look()
        except Gone as gone:
            return Standing(states.GONE, str(gone))
        except subprocess.TimeoutExpired:
            return Standing(states.STALE, "tmux_timeout")
        if seen.dead:
            return Standing(states.GONE, "pane_dead")
        if await self._front(seen) == foreground.SHELL:
            return Standing(states.STALE, "shell_in_front")
        return HERE

    async def ready(self, message: MessageRow) -> str | None:
        """Nobody is typing, no mode, no dialog, no draft; or the wake itself waits for its Enter."""
        try:
            seen = await self._look()
            reason = await self._why_not(seen, message)
            if reason is None and seen.remote_keys and not await self._quiet(seen.screen):
                return states.USER_TYPING
        except Gone as gone:
            return str(gone)
        except subprocess.TimeoutExpired:
            return "tmux_timeout"
        return reason

    async def write(self, delivery: Delivery, gate: Gate) -> Result:
        """Paste, prove, Enter, see it taken. Each later attempt begins by looking for what an earlier one may
        have left: a wake that stands in the composer gets its Enter only, and of one that had its Enter, or
        may have had it, a repeat is typed.
        """
        typing = False
        allowed: Do | None = None
        try:
            seen = await self._look()
            message = delivery.message
            entered = delivery.entered_before and not self._stands(seen.screen, message)
            text = self._text(message, repeat=delivery.written_before or entered)
            if not self._bracketed and len(text.encode()) > PLAIN_LINE_BYTES_MAX:
                return Result(states.NOT_READY, "too_long_for_one_line")
            earlier = (self._text(message),) if delivery.typed_before else ()
            submission = Submission(
                message.message_id, text, self._manner, earlier=earlier, pause_us=self._pause_us
            )
            while True:
                if (reason := self._closed(seen)) is not None:
                    return submission.refused(reason)
                if gate.late():
                    return submission.refused("write_timeout")
                line = foreground.discipline(seen.terminal)
                look = Look(seen.screen, line.cooked, line.unread)
                step = submission.next(look, _now_us())
                if isinstance(step, Result):
                    return step
                if step is Do.WAIT:
                    await asyncio.sleep(submission.wait_us(_now_us()) / 1e6)
                elif step is not allowed:  # what takes a while comes first; then another look, and the step
                    if not await (gate.typing() if step is Do.PASTE else gate.typed()):
                        return submission.refused("lease_lost")
                    if (reason := self._typing(seen) or await self._front(seen)) is not None:
                        return submission.refused(reason)
                    allowed = step
                elif await self._press(step, text, seen):
                    submission.done(step, _now_us())
                    allowed, typing = None, True
                seen = await self._look()
        except Gone as gone:
            return Result(states.LOST, str(gone))
        except subprocess.TimeoutExpired:
            return Result(states.STAGED if typing else states.NOT_READY, "tmux_timeout")

    def _text(self, message: MessageRow, *, repeat: bool = False) -> str:
        text = frame(
            message.message_id,
            message.sender_repo,
            message.body,
            delivery=message.total_attempts,
            repeat=repeat,
        )
        return text if self._bracketed else one_line(text)

    def _stands(self, screen: Screen, message: MessageRow) -> bool:
        return (
            screen_judge.stands(screen, self._manner, message.message_id, (self._text(message),)) == "alone"
        )

    def _closed(self, seen: Seen) -> str | None:
        """Why the pane takes no wake now, whatever runs there."""
        if seen.dead:
            return "pane_dead"
        if seen.in_mode:
            return "pane_in_mode"
        return "pane_input_off" if seen.input_off else None

    def _typing(self, seen: Seen) -> str | None:
        return states.USER_TYPING if self._runtime.now_us() / 1e6 - seen.last_keys < QUIET_SECONDS else None

    async def _front(self, seen: Seen) -> str | None:
        return await asyncio.to_thread(
            foreground.why_not, seen.terminal, allow_shell=self._target.allow_shell
        )

    async def _why_not(self, seen: Seen, message: MessageRow) -> str | None:
        reason = self._closed(seen) or self._typing(seen) or await self._front(seen)
        if reason is not None:
            return reason
        if message.total_attempts and self._stands(seen.screen, message):
            return None
        return screen_judge.why_not(seen.screen, self._manner)

    async def _quiet(self, before: Screen) -> bool:
        """Whether the composer stays as it is for as long as a person's pause."""
        end = _now_us() + QUIET_SECONDS * 1_000_000
        while _now_us() < end:
            await asyncio.sleep(10 * LOOK_SECONDS)
            if screen_judge.why_not((await self._look()).screen, self._manner) is not None:
                return False
        return True

    async def _look(self) -> Seen:
        target = self._target
        seen = await asyncio.to_thread(look, target.socket, target.pane)
        if seen.ids != (target.pane, target.pane_pid, target.server_pid, target.server_start):
            raise Gone("another pane or server has taken its place")
        return seen

    async def _press(self, step: Do, text: str, seen: Seen) -> bool:
        """Paste the text, or an Enter, if the pane is still the one that was named, takes input and has its
        cursor where it was seen; the server decides that in the same queue as the paste itself.
        """
        target = self._target
        buffer = self._runtime.new_id("tessera-")
        shown, column, row = seen.cursor
        same = {
            "pane_pid": target.pane_pid,
            "pid": target.server_pid,
            "start_time": target.server_start,
            "pane_dead": "0",
            "pane_in_mode": "0",
            "pane_input_off": "0",
            "cursor_flag": shown,
            "cursor_x": column,
            "cursor_y": row,
        }
        condition = "1"
        for name, value in same.items():
            condition = f"#{{&&:{condition},#{{==:#{{{name}}},{value}}}}}"
        flags = "-p -r" if step is Do.PASTE else "-r"
        paste = f"paste-buffer {flags} -d -b {buffer} -t {target.pane} ; display-message -p WROTE"
        words: tuple[Any, ...] = (
            "load-buffer",
            "-b",
            buffer,
            "-",
            ";",
            "if-shell",
            "-F",
            "-t",
            target.pane,
            condition,
            paste,
            f"delete-buffer -b {buffer} ; display-message -p REFUSED",
        )
        given = text.encode() if step is Do.PASTE else b"\r"
        said = await asyncio.to_thread(lambda: run_tmux(target.socket, *words, given=given))
        if said.strip() != "WROTE":
            return False
        if step is Do.PASTE:
            self._runtime.reach("wake.tmux.pasted")
        else:
            self._runtime.reach("wake.tmux.entered")
        return True
