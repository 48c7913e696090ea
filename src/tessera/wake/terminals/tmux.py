"""Deliver wake-up prompts by pasting them into a tmux pane.

A prompt's text and the Enter key are sent as two separate pastes. Enter is sent only after the screen shows
nothing but that text in the agent's input box.

Pane ids restart with each tmux server. A pane is therefore identified by its id and PID, together with the
server's socket, PID and start time. Pasting into a dead pane crashes tmux 3.3a, so a single tmux command both
checks that the pane is alive and pastes.

`send-keys` is never used, because copy mode intercepts the keys and synchronized panes all receive them.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
from typing import Final

import msgspec

from tessera.core.runtime import Runtime
from tessera.wake import states
from tessera.wake.endpoints import ALIVE, Gate, Liveness
from tessera.wake.limits import (
    ENTER_PAUSES_US,
    PLAIN_LINE_BYTES_MAX,
    POLL_SECONDS,
    QUICK_ENTER_US,
    QUIET_SECONDS,
    TMUX_SECONDS_MAX,
)
from tessera.wake.message_text import frame, one_line
from tessera.wake.storage.deliveries import Delivery
from tessera.wake.storage.rows import EndpointRow, MessageRow
from tessera.wake.terminals import foreground, input_box
from tessera.wake.terminals.input_box import Action, Snapshot, TypingAttempt

_PANE_FORMAT: Final = (
    "seen #{pane_id} #{pane_pid} #{pid} #{start_time} #{pane_dead} #{pane_in_mode} #{pane_input_off} "
    "#{cursor_flag} #{cursor_x} #{cursor_y} #{pane_width} #{session_id} #{pane_tty}"
)
_CLIENT_FORMAT: Final = "client #{client_activity} #{client_control_mode} #{session_id} #{pane_id}"


class Gone(Exception):
    """The tmux pane or its server no longer exists."""


class TmuxTarget(msgspec.Struct, frozen=True):
    """The tmux pane to paste into, and how to enter text in the agent program that runs there."""

    socket: str
    server_pid: str
    server_start: str
    pane: str
    pane_pid: str
    bracketed: bool = False  # Supports bracketed paste. Otherwise a wake is typed as one line.
    promptless: bool = False
    allow_shell: bool = False


class PaneSnapshot(msgspec.Struct, frozen=True):
    """A snapshot of a pane."""

    ids: tuple[str, str, str, str]  # The pane's id and PID, and the server's PID and start time.
    dead: bool
    in_mode: bool
    input_off: bool
    terminal: str  # Device path.
    cursor: tuple[str, str, str]  # Visibility, column and row, as reported by tmux.
    last_keys: int  # Unix time of the last activity of a client viewing the pane, or 0.
    remote_keys: bool  # A control-mode client is attached, and tmux does not timestamp its keystrokes.
    screen: input_box.Screen


def _run_tmux(socket: str, *args: str, stdin: bytes | None = None) -> str:
    """Run a tmux command and return its output. Raises `Gone` if the server or pane does not exist."""
    completed = subprocess.run(  # noqa: S603 - tmux with arguments built by this module
        ["tmux", "-u", "-S", socket, *args],  # noqa: S607
        input=stdin,
        capture_output=True,
        timeout=TMUX_SECONDS_MAX,
        check=False,
        env={**os.environ, "LC_ALL": "C.UTF-8"},
    )
    if completed.returncode != 0:
        raise Gone(completed.stderr.decode(errors="replace").strip()[:160] or "tmux refused")
    return completed.stdout.decode("utf-8", errors="replace")


def capture(socket: str, pane: str) -> PaneSnapshot:
    """Capture a pane's state and screen in a single tmux call."""
    list_clients = ("list-clients", "-F", _CLIENT_FORMAT)
    describe = ("display-message", "-p", "-t", pane, _PANE_FORMAT)
    screen = ("capture-pane", "-p", "-e", "-N", "-t", pane)
    out = _run_tmux(socket, *list_clients, ";", *describe, ";", *screen).split("\n")
    clients = []
    while out and out[0].startswith("client "):
        clients.append(out.pop(0).split(" ")[1:])
    fields = out.pop(0).split(" ", 13) if out else []  # The 14 words of `_PANE_FORMAT`.
    if len(fields) < 14 or fields[1] != pane:  # tmux returns empty fields for a missing pane.
        raise Gone(f"tmux pane {pane} does not exist")
    keys = [int(activity) for activity, control, _, current in clients if control != "1" and current == pane]
    dead, in_mode, input_off, has_cursor, column, line, width, session_id, terminal = fields[5:]
    remote = any(control == "1" and session == session_id for _, control, session, _ in clients)
    cursor = (int(column), int(line)) if has_cursor == "1" else None
    return PaneSnapshot(
        ids=(fields[1], fields[2], fields[3], fields[4]),
        dead=dead == "1",
        in_mode=in_mode != "0",
        input_off=input_off == "1",
        terminal=terminal,
        cursor=(has_cursor, column, line),
        last_keys=max(keys, default=0),
        remote_keys=remote,
        screen=input_box.Screen(
            rows=tuple(input_box.cells(row) for row in out), cursor=cursor, width=int(width)
        ),
    )


def target_of(socket: str, pane: str, **options: bool) -> TmuxTarget:
    """Return a `TmuxTarget` that identifies a pane by its current process and tmux server."""
    pane_id, pane_pid, server_pid, start = capture(socket, pane).ids
    return TmuxTarget(
        socket=socket, server_pid=server_pid, server_start=start, pane=pane_id, pane_pid=pane_pid, **options
    )


def _now_us() -> int:
    """Return the real monotonic time in microseconds.

    The runtime's clock is not used, because tests may fake it while the pane's application runs in real time.
    """
    return int(asyncio.get_running_loop().time() * 1e6)


class TmuxEndpoint:
    """Delivers wake-up prompts by pasting them into the tmux pane that an agent runs in."""

    def __init__(self, row: EndpointRow, runtime: Runtime) -> None:
        self._target = msgspec.json.decode(row.target, type=TmuxTarget)
        self._runtime = runtime
        self._bracketed = self._target.bracketed or row.harness in ("claude", "codex")
        self._pause_us = QUICK_ENTER_US if row.harness == "other" else ENTER_PAUSES_US[0]
        self._style = input_box.PromptStyle(
            promptless=self._target.promptless, shell=self._target.allow_shell
        )

    async def identify(self) -> Liveness:
        """Check that the registered tmux pane still exists and has not been replaced.

        A pane with a shell in the foreground is reported as unavailable (`stale`), because the shell would
        execute pasted text. A pane that was registered with `allow_shell` may run a shell.
        """
        try:
            pane = await self._capture()
        except Gone as gone:
            return Liveness(states.GONE, str(gone))
        except subprocess.TimeoutExpired:
            return Liveness(states.STALE, "tmux_timeout")
        if pane.dead:
            return Liveness(states.GONE, "pane_dead")
        if await self._foreground_reason(pane) == foreground.SHELL:
            return Liveness(states.STALE, "shell_in_front")
        return ALIVE

    async def ready(self, message: MessageRow) -> str | None:
        """Return None if the wake-up prompt `message` can be pasted now, or else the reason why not.

        The agent's input box must be empty, or contain only this prompt from an earlier attempt.
        """
        try:
            pane = await self._capture()
            reason = await self._why_not(pane, message)
            if reason is None and pane.remote_keys and not await self._stays_empty():
                return states.USER_TYPING
        except Gone as gone:
            return str(gone)
        except subprocess.TimeoutExpired:
            return "tmux_timeout"
        return reason

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Paste a wake-up prompt into the agent's input box, press Enter and confirm the submission.

        A retry first checks what earlier attempts left behind. If the prompt is still in the input box, only
        Enter is pressed. If an earlier submission is in doubt, the prompt is pasted again and labelled as a
        repeat.
        """
        has_pasted = False
        checked_step: Action | None = None
        try:
            pane = await self._capture()
            message = delivery.message
            may_be_submitted = delivery.entered_before and not self._shows_wake(pane.screen, message)
            text = self._text(message, repeat=delivery.written_before or may_be_submitted)
            if not self._bracketed and len(text.encode()) > PLAIN_LINE_BYTES_MAX:
                return states.Result(states.NOT_READY, "too_long_for_one_line")
            earlier = (self._text(message),) if delivery.typed_before else ()
            attempt = TypingAttempt(
                message.message_id, text, self._style, earlier=earlier, pause_us=self._pause_us
            )
            while True:
                reason = self._closed(pane)
                if reason is not None:
                    return attempt.refused(reason)
                if gate.late():
                    return attempt.refused("write_timeout")
                mode = foreground.discipline(pane.terminal)
                snapshot = Snapshot(pane.screen, mode.cooked, mode.unread)
                step = attempt.next(snapshot, _now_us())
                if isinstance(step, states.Result):
                    return step
                if step is Action.WAIT:
                    await asyncio.sleep(attempt.wait_us(_now_us()) / 1e6)
                elif step is not checked_step:  # Run the slow checks first, then act on a fresh snapshot.
                    if not await (gate.typing() if step is Action.PASTE else gate.typed()):
                        return attempt.refused("lease_lost")
                    reason = self._user_typing_reason(pane) or await self._foreground_reason(pane)
                    if reason is not None:
                        return attempt.refused(reason)
                    checked_step = step
                elif await self._paste(step, text, pane):
                    attempt.done(step, _now_us())
                    checked_step = None
                    has_pasted = True
                pane = await self._capture()
        except Gone as gone:
            return states.Result(states.LOST, str(gone))
        except subprocess.TimeoutExpired:
            return states.Result(states.STAGED if has_pasted else states.NOT_READY, "tmux_timeout")

    def _text(self, message: MessageRow, *, repeat: bool = False) -> str:
        text = frame(
            message.message_id,
            message.sender_repo,
            message.body,
            delivery=message.total_attempts,
            repeat=repeat,
        )
        return text if self._bracketed else one_line(text)

    def _shows_wake(self, screen: input_box.Screen, message: MessageRow) -> bool:
        return (
            input_box.presence_of(screen, self._style, message.message_id, (self._text(message),)) == "alone"
        )

    def _closed(self, pane: PaneSnapshot) -> str | None:
        """Return None if the pane accepts input. Otherwise return the reason, such as `pane_dead`."""
        if pane.dead:
            return "pane_dead"
        if pane.in_mode:
            return "pane_in_mode"
        return "pane_input_off" if pane.input_off else None

    def _user_typing_reason(self, pane: PaneSnapshot) -> str | None:
        return states.USER_TYPING if self._runtime.now_us() / 1e6 - pane.last_keys < QUIET_SECONDS else None

    async def _foreground_reason(self, pane: PaneSnapshot) -> str | None:
        return await asyncio.to_thread(
            foreground.why_not, pane.terminal, allow_shell=self._target.allow_shell
        )

    async def _why_not(self, pane: PaneSnapshot, message: MessageRow) -> str | None:
        reason = self._closed(pane) or self._user_typing_reason(pane) or await self._foreground_reason(pane)
        if reason is not None:
            return reason
        if message.total_attempts and self._shows_wake(pane.screen, message):
            return None
        return input_box.why_not(pane.screen, self._style)

    async def _stays_empty(self) -> bool:
        """Return True if the agent's input box stays empty for `QUIET_SECONDS`."""
        end = _now_us() + QUIET_SECONDS * 1_000_000
        while _now_us() < end:
            await asyncio.sleep(10 * POLL_SECONDS)
            if input_box.why_not((await self._capture()).screen, self._style) is not None:
                return False
        return True

    async def _capture(self) -> PaneSnapshot:
        target = self._target
        pane = await asyncio.to_thread(capture, target.socket, target.pane)
        if pane.ids != (target.pane, target.pane_pid, target.server_pid, target.server_start):
            raise Gone("the tmux pane was replaced: its id now belongs to a different pane")
        return pane

    async def _paste(self, step: Action, text: str, pane: PaneSnapshot) -> bool:
        """Paste `text` or an Enter into the pane, depending on `step`, and return True on success.

        The tmux server checks three things first: the pane has not been replaced, it accepts input, and its
        cursor has not moved since the snapshot `pane`. The checks and the paste run in a single tmux call.
        """
        target = self._target
        buffer = self._runtime.new_id("tessera-")
        shown, column, row = pane.cursor
        expected = {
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
        # Build a tmux format that is true if every variable has its expected value.
        condition = "1"
        for name, value in expected.items():
            condition = f"#{{&&:{condition},#{{==:#{{{name}}},{value}}}}}"
        flags = "-p -r" if step is Action.PASTE else "-r"
        paste = f"paste-buffer {flags} -d -b {buffer} -t {target.pane} ; display-message -p WROTE"
        discard = f"delete-buffer -b {buffer} ; display-message -p REFUSED"
        load = ("load-buffer", "-b", buffer, "-")
        args = (*load, ";", "if-shell", "-F", "-t", target.pane, condition, paste, discard)
        stdin = text.encode() if step is Action.PASTE else b"\r"
        output = await asyncio.to_thread(_run_tmux, target.socket, *args, stdin=stdin)
        if output.strip() != "WROTE":
            return False
        if step is Action.PASTE:
            self._runtime.crash_point("wake.tmux.pasted")
        else:
            self._runtime.crash_point("wake.tmux.entered")
        return True
