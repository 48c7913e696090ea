"""Deliver each wake-up prompt by passing it to a command, such as `codex queue`.

Nothing is typed into a terminal, so the user's own typing is never disturbed. If the command has already
accepted a prompt, any retry reports success without running the command again.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
from typing import Annotated

import msgspec

from tessera.wake import states
from tessera.wake.endpoints.protocol import ALIVE, Gate, Liveness
from tessera.wake.limits import HOOK_SECONDS_MAX
from tessera.wake.message_text import frame
from tessera.wake.processes import is_running
from tessera.wake.storage.deliveries import Delivery
from tessera.wake.storage.rows import EndpointRow, MessageRow


class HookTarget(msgspec.Struct, frozen=True):
    """The command to run for each wake-up prompt, without a shell.

    `{text}` and `{id}` in arguments are substituted. Without `{text}`, the text is passed on stdin.
    """

    command: Annotated[list[str], msgspec.Meta(min_length=1, max_length=64)]
    cwd: str | None = None
    environment: dict[str, str] = {}  # Added to the service's own environment.


async def owner_liveness(row: EndpointRow) -> Liveness:
    """Report an agent session as live while the process `row.owner_pid` is still running.

    A session that was registered without a process id always counts as live.
    """
    if row.owner_pid is None:
        return ALIVE
    same = await asyncio.to_thread(is_running, row.owner_pid, row.owner_start)
    return ALIVE if same else Liveness(states.GONE, "owner_ended")


class HookEndpoint:
    """Delivers each wake-up prompt by running a command."""

    def __init__(self, row: EndpointRow) -> None:
        self._target = msgspec.json.decode(row.target, type=HookTarget)
        self._row = row

    async def identify(self) -> Liveness:
        """Check whether the agent's process is still running. With no known process, report `live`."""
        return await owner_liveness(self._row)

    async def ready(self, message: MessageRow) -> str | None:
        """Return None, meaning that there is no reason to delay `message`.

        If the agent is busy, its own input queue keeps the text until the agent can read it.
        """
        return None

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Pass a wake-up prompt to the user's delivery command. Exit code 0 means delivered.

        If the command accepted the prompt in an earlier attempt, it is not run again, and this attempt
        succeeds.
        """
        message = delivery.message
        if delivery.typed_before and delivery.written_before:
            return states.Result(states.WRITTEN, "already_queued")
        text = frame(message.message_id, message.sender_repo, message.body)
        if not await gate.typing() or gate.late():
            return states.Result(states.NOT_READY, "lease_lost")
        failure = await asyncio.to_thread(self._run, message.message_id, text)
        if failure is not None:
            return states.Result(states.STAGED, failure)
        return (
            states.Result(states.WRITTEN)
            if await gate.typed()
            else states.Result(states.STAGED, "lease_lost")
        )

    def _run(self, message_id: str, text: str) -> str | None:
        argv = [arg.replace("{text}", text).replace("{id}", message_id) for arg in self._target.command]
        stdin = None if any("{text}" in arg for arg in self._target.command) else text.encode()
        try:
            completed = subprocess.run(  # noqa: S603 - the command that the user registered
                argv,
                input=stdin,
                stdin=subprocess.DEVNULL if stdin is None else None,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                timeout=HOOK_SECONDS_MAX,
                cwd=self._target.cwd,
                env=os.environ | self._target.environment,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return "command_timeout"
        except OSError as error:
            return f"command_not_run: {error.strerror}"
        if completed.returncode == 0:
            return None
        return (
            f"command_exit_{completed.returncode}: {completed.stderr.decode(errors='replace').strip()[:100]}"
        )
