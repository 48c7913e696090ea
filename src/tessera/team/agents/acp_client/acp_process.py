"""The process of an agent program, and the Agent Client Protocol (ACP) connection to it."""

from __future__ import annotations

import asyncio
import logging
import signal
import subprocess
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final, TypeVar

from tessera.core import awake_time
from tessera.core.account_errors import ProgramError, Signal, code_of, diagnose
from tessera.repository import transcript
from tessera.repository.git.worktree import Worktree
from tessera.repository.sandbox.policy import NO_ACCESS, Access
from tessera.repository.transcript import WINDOW_CHARS
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.acp_client.acp_sdk import SessionNotification, acp
from tessera.team.agents.launching.program_access import locate_programs, program_access, user_environment
from tessera.team.agents.launching.programs import Program, codex_key_environment

START_SECONDS: Final = 120.0  # for each set-up request; some programs load slowly on a busy machine
GRACE_SECONDS: Final = 3.0  # between SIGTERM and SIGKILL
LINE_BYTES_MAX: Final = 50 * 1024 * 1024  # a message may contain whole files
STDERR_CHARS_SHOWN: Final = 2_000
NOT_LOGGED_IN: Final = -32000  # an ACP error code
_CODE_FIELDS: Final = ("errorKind", "codexErrorInfo", "errorName")  # in the data of each program's errors

T = TypeVar("T")


class CannotStart(Exception):
    """The agent program is unusable: it does not start, or rejects a setting."""


class AcpProcess:
    """A running agent program. Call `connect` first and `close` last."""

    def __init__(
        self,
        program: Program,
        workspaces: Workspaces,
        worktree: Worktree,
        env: Mapping[str, str],
        log: Path,
        access: Access = NO_ACCESS,
    ) -> None:
        """Start the agent program, with its stderr in the file `log`. Raise `CannotStart` on failure.

        In a sandbox, the process is granted `access` in addition to what the agent program always needs.
        """
        self._name = program.name
        self._adapter_advice = program.adapter_advice
        self.log = log
        pipe = subprocess.PIPE
        argv, command_access = locate_programs(program.command, workspaces, worktree)
        access_setup = program_access(
            workspaces, worktree, program.name, model=program.model, executables=program.adapter_files
        )
        with log.open("ab") as stderr, ExitStack() as cleanup:
            try:
                granted = cleanup.enter_context(access_setup)
                access += granted.access + command_access
                self._launcher = workspaces.launcher(worktree, access, is_read_only=program.is_read_only)
                key_env = codex_key_environment(program, log.parent, user_environment(workspaces))
                env = {**env, **granted.env, **program.env, **key_env}
                self._child = self._launcher.start(argv, env=env, stdin=pipe, stdout=pipe, stderr=stderr)
            except OSError as error:
                raise CannotStart(f"cannot run {program.command[0]}: {error.strerror or error}") from error
            self._granted = cleanup.pop_all()

    async def connect(self, client: acp.Client, observe: Callable[[Any], None]) -> None:
        """Open `self.connection`, which passes the agent's requests and notifications to `client`.

        `observe` receives each JSON-RPC message before the SDK validates it.
        """
        logging.getLogger("acp").setLevel(logging.CRITICAL)  # it logs every message that it does not know
        SessionNotification.model_rebuild()  # once, or the SDK builds this large validator per connection
        reader, writer = await self._child.streams(LINE_BYTES_MAX)
        self.connection = acp.connect_to_agent(
            client, writer, reader, observers=[lambda event: observe(event.message)]
        )

    async def set_up(self, request: Awaitable[T], action: str, advice: str = "") -> T:
        """Await a start-up request and return its response. Raise `CannotStart` if it fails.

        If the agent program rejects the request, the error reads "NAME refused to `action`", followed by
        `advice`. Raise `ProgramError` instead if its account or its provider is the cause.
        """
        try:
            return await awake_time.wait_for(request, START_SECONDS)
        except TimeoutError:
            raise CannotStart(
                f"{self._name} did not respond within {START_SECONDS:.0f} s. If it does not speak the Agent"
                " Client Protocol, set `command` instead of `program` in swarm.toml"
            ) from None
        except acp.RequestError as error:
            if cause := diagnose(error_text(error), Signal(error_code(error))):
                raise ProgramError(error_text(error), cause) from error
            message = f"{self._name} refused to {action} ({error_text(error)}){advice}"
            raise CannotStart(message + self._adapter_advice) from error
        except (ConnectionError, EOFError):
            message = f"{self._name} exited during start-up: {await self.exit_report()}"
            raise CannotStart(message + self._adapter_advice) from None

    async def exit_report(self) -> str:
        """Return a description of how the process exited, with the end of its stderr."""
        status = "it closed the connection"
        if await self._child.wait_async(GRACE_SECONDS):
            code = self._child.exit_code()
            status = f"exit code {code}" if code >= 0 else f"it was killed by {signal.Signals(-code).name}"
        end = self.log.read_text(errors="replace")[-WINDOW_CHARS:]
        stderr = transcript.current().redact(end)[-STDERR_CHARS_SHOWN:].strip()
        return f"{status}: {stderr}" if stderr else status

    async def close(self) -> None:
        """Terminate the program and every process that it started."""
        try:
            with suppress(Exception):  # the connection is broken, or was never opened
                await self.connection.close()
            await self._child.stop_async(GRACE_SECONDS)
        finally:
            self._child.close_streams()
            self._granted.close()
        await asyncio.to_thread(self._launcher.end_processes)


def error_code(error: acp.RequestError) -> str:
    """Return the program's own name for an error, or else the protocol's number or an HTTP status."""
    if error.code == NOT_LOGGED_IN:
        return "unauthorized"
    data = error.data if isinstance(error.data, dict) else {}
    return code_of(next(filter(None, map(data.get, _CODE_FIELDS)), error.code))


def error_text(error: acp.RequestError) -> str:
    """Return an error's message, with the details that some programs attach to it."""
    data = error.data
    details = data.get("message") or data.get("details") if isinstance(data, dict) else data
    return f"{error}: {details}" if isinstance(details, str) and details not in str(error) else str(error)
