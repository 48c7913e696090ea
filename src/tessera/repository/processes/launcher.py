"""Start processes in a worktree. Agents, checks, hooks and setup commands all start here.

Each worktree leases a block of TCP ports, so that concurrent servers and tests do not collide. The lease is a
file in the worktree's git directory, so it disappears with the worktree even after a crash. To find the ports
that other repositories have leased, Tessera keeps a symbolic link to every lease file in one directory.
"""

from __future__ import annotations

import errno
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from typing import IO, Final, NamedTuple

from tessera.core.limits import SECOND_US
from tessera.core.locations.private_state import state_home
from tessera.core.redaction import excerpt
from tessera.core.runtime import Runtime
from tessera.core.system.child_process import ChildProcess, Stream
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.text.safe_text import last_lines, strip_escapes
from tessera.repository import transcript
from tessera.repository.config import Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.processes import environment, strays
from tessera.repository.transcript import MARGIN_CHARS
from tessera.worker import Stopped

OUTPUT_BYTES_MAX: Final = 20_000  # only the end of a command's output is kept
SILENCE_SECONDS: Final = 60.0  # without output, after which the last output is shown
SHOWN_CHARS_MAX: Final = 1_500
POLL_SECONDS: Final = 0.1
SERVER_POLL_SECONDS: Final = 1.0
FALLBACK_PATH: Final = "PATH+"  # as an additional variable, it is appended to PATH
NO_VARIABLES: Final[Mapping[str, str]] = MappingProxyType({})
# Above the default ports of most servers, and below the ports that systems assign to outgoing connections.
PORTS: Final = range(20_000, 32_768)
_EPHEMERAL_RANGE: Final = Path("/proc/sys/net/ipv4/ip_local_port_range")
_PORT_LEASE: Final = "tessera-ports"
_ADDRESSES: Final = (
    (socket.AF_INET, "127.0.0.1"),
    (socket.AF_INET6, "::1"),
)


def never() -> bool:
    """Return False. This is the default for `should_stop`."""
    return False


class Command(NamedTuple):
    """A program with its arguments and its complete environment."""

    argv: list[str]
    env: dict[str, str]


@dataclass(frozen=True, slots=True)
class CommandResult:
    """A finished command's exit code and the end of its output."""

    code: int  # the negated signal number if a signal ended the command
    output: str  # the end of stdout and stderr
    timed_out: bool = False
    servers: tuple[str, ...] = ()  # with `keep_children`, the identities of the processes left running

    @property
    def ok(self) -> bool:
        """True if the command exited with code 0 within its time limit."""
        return self.code == 0 and not self.timed_out


class Launcher:
    """Runs commands in one worktree, with the environment that the `[workspace]` section describes.

    All processes are started through the `command` method, so a subclass can sandbox them by overriding it.
    """

    def __init__(self, repository: Repository, settings: Workspace, worktree: Worktree) -> None:
        self.worktree = worktree
        self._repository = repository
        self._settings = settings

    def environment(self, extra: Mapping[str, str] = NO_VARIABLES) -> dict[str, str]:
        """Return the complete environment for a command. The variables in `extra` override all others."""
        path = self.worktree.path
        settings = self._settings
        inherited = environment.inherited(self._repository.root, path, has_setup=bool(settings.commands))
        inherited = self.without_tokens(inherited)
        env = self._inherit(inherited) | strays.marks(path) | _port_variables(self.worktree)
        env |= environment.cache_variables(self._repository.clone.state, settings.caches)
        if sys.platform == "linux":  # through a hard link, an edited dependency would change uv's cache
            env.setdefault("UV_LINK_MODE", "copy")
        for name, value in settings.env.items():
            env[name] = environment.expand(value, {**inherited, **env, **extra})
        env |= extra
        if fallback := env.pop(FALLBACK_PATH, ""):
            env["PATH"] = os.pathsep.join([env.get("PATH", os.defpath), fallback])
        return self.without_tokens(env)

    def without_tokens(self, env: Mapping[str, str]) -> dict[str, str]:
        """Return `env` without the access token of the forge (such as GitHub).

        Commands never receive that token, whatever the settings say.
        """
        return self._repository.without_tokens(env)

    def command(self, argv: Sequence[str], env: Mapping[str, str] = NO_VARIABLES) -> Command:
        """Return the command line and full environment for running `argv` in the worktree.

        `env` holds additional variables.
        """
        complete = self.environment(env)
        program, *arguments = argv
        if os.sep not in program and shutil.which(program, path=self._search_path(complete)) is None:
            program = shutil.which(program) or program  # an agent that is installed only in the checkout
        return Command([program, *arguments], complete)

    def start(
        self,
        argv: Sequence[str],
        *,
        env: Mapping[str, str] = NO_VARIABLES,
        stdin: Stream = subprocess.DEVNULL,
        stdout: Stream = None,
        stderr: Stream = None,
    ) -> ChildProcess:
        """Start a process with the additional variables in `env`. Raise `OSError` if it cannot start."""
        command = self.command(argv, env)
        return ChildProcess(
            command.argv, env=command.env, cwd=self.worktree.path, stdin=stdin, stdout=stdout, stderr=stderr
        )

    def run(
        self,
        command: str | Sequence[str],
        *,
        env: Mapping[str, str] = NO_VARIABLES,
        timeout: float,
        should_stop: Callable[[], bool] = never,
        keep_children: bool = False,
        log: Path | None = None,
        label: str = "",
        say: Callable[[str], object] = lambda _: None,
    ) -> CommandResult:
        """Run a command to its end, and then terminate the processes that it left running.

        Other processes in the worktree, such as an interactive agent, are not affected. The command and its
        output are recorded in the current task's transcript.

        Args:
            command: A shell command, or a program with its arguments. A program that cannot start gets exit
                code 126 or 127, as in a shell.
            env: Additional environment variables.
            timeout: The number of seconds after which the command is terminated.
            should_stop: Polled while the command runs.
            keep_children: Let the command's background processes run until the worktree is released or this
                process exits.
            log: A file that receives all output. Default: a temporary file.
            label: What the transcript calls the command, such as "setup".
            say: Receives a message with the last output if the command falls silent or is interrupted.

        Raises:
            Stopped: `should_stop` returned True, and the command was terminated.
            OSError: The output file cannot be created.
        """
        argv = ["/bin/sh", "-c", command] if isinstance(command, str) else command
        recorder = transcript.current()
        recorder.add("command", command if isinstance(command, str) else shlex.join(command), label)
        # A file, because a background process could keep a pipe open forever.
        with (
            log.open("w+b") if log else tempfile.TemporaryFile() as output,
            recorder.stream("output", label, output),
        ):
            result = self._run(argv, env, output, timeout, should_stop, say, keep_children=keep_children)
        ending = f"did not finish within {timeout:g} seconds" if result.timed_out else ""
        recorder.add_exit(None if result.timed_out else result.code, label, ending)
        return result

    def _run(
        self,
        argv: Sequence[str],
        env: Mapping[str, str],
        output: IO[bytes],
        timeout: float,
        should_stop: Callable[[], bool],
        say: Callable[[str], object],
        *,
        keep_children: bool,
    ) -> CommandResult:
        runtime = self._repository.runtime
        scope = strays.SERVERS if keep_children else runtime.new_id("")
        claim_orphans = strays.watch_orphans(self.worktree.path, scope)
        with ExitStack() as cleanup:
            try:
                process = self.start(argv, env={**env, strays.SCOPE: scope}, stdout=output, stderr=output)
            except OSError as error:
                code = 127 if isinstance(error, FileNotFoundError) else 126
                return CommandResult(code, f"cannot run {argv[0]}: {error}")
            if not keep_children:
                cleanup.callback(strays.end_scope, self.worktree.path, scope, runtime)
                cleanup.callback(claim_orphans)
            cleanup.callback(process.stop, strays.GRACE_SECONDS)
            if not _wait(process, output, timeout, should_stop, say, runtime):
                return CommandResult(process.stop(strays.GRACE_SECONDS), _tail(output), timed_out=True)
            if not keep_children:
                return CommandResult(process.reap(), _tail(output))
            claim_orphans()
            servers = {*strays.in_group(process.pid), *strays.in_scope(self.worktree.path, scope)}
            threading.Thread(target=_reap_after_group, args=[process, runtime], daemon=True).start()
            cleanup.pop_all()
            return CommandResult(process.exit_code(), _tail(output), servers=self._servers(servers))

    def end_processes(self) -> None:
        """Terminate all processes in the worktree, except the servers that the setup command started."""
        strays.end_of_worktree(self.worktree.path, self._repository.runtime)

    def _inherit(self, env: Mapping[str, str]) -> dict[str, str]:
        """Return the part of this process's environment that commands inherit."""
        return dict(env)

    def _servers(self, identities: Iterable[str]) -> tuple[str, ...]:
        """Return the background processes to track after a setup command, such as a database server.

        `identities` lists what the command left running, as `PID:START` strings (process id and start time).
        This returns all of them. Subclasses leave out their own helper processes.
        """
        return tuple(identities)

    def _search_path(self, env: Mapping[str, str]) -> str:
        return os.pathsep.join(str(self.worktree.path / entry) for entry in os.get_exec_path(env))


def _wait(
    process: ChildProcess,
    output: IO[bytes],
    timeout: float,
    should_stop: Callable[[], bool],
    say: Callable[[str], object],
    runtime: Runtime,
) -> bool:
    """Wait for a process to exit. Return False on timeout, and raise `Stopped` if `should_stop` says so."""
    deadline_us = runtime.elapsed_us() + timeout * SECOND_US
    last_size = -1
    report_at_us = deadline_us
    while not process.wait(POLL_SECONDS):
        if should_stop():
            say(f"was interrupted. {_last_output(output)}")
            raise Stopped
        written = os.fstat(output.fileno()).st_size
        if written != last_size:
            last_size = written
            report_at_us = runtime.elapsed_us() + SILENCE_SECONDS * SECOND_US
        elif report_at_us <= runtime.elapsed_us() < deadline_us:
            say(f"is still running, and has been silent for {SILENCE_SECONDS:g} s. {_last_output(output)}")
            report_at_us = deadline_us
        if runtime.elapsed_us() >= deadline_us:
            return False
    return True


def _last_output(output: IO[bytes]) -> str:
    text = last_lines(_tail(output), SHOWN_CHARS_MAX)
    return f"Its last output:\n{text}" if text else "It has printed nothing."


def _reap_after_group(process: ChildProcess, runtime: Runtime) -> None:
    """Wait until the process group of `process` is empty, then reap `process`.

    While `process` is unreaped, Tessera still tracks its group and kills that group on exit. Reaping it
    sooner would let its background processes outlive Tessera.
    """
    while members := strays.in_group(process.pid):
        while any(map(strays.is_alive, members)):
            runtime.sleep(SERVER_POLL_SECONDS)
    process.reap()


def _tail(output: IO[bytes]) -> str:
    """Return the end of the `output` file, with secrets redacted.

    The file offset is not changed, because background processes may still be writing to the file.
    """
    start = max(0, os.fstat(output.fileno()).st_size - OUTPUT_BYTES_MAX)
    before = min(start, MARGIN_CHARS)  # a secret may begin there
    data = os.pread(output.fileno(), before + OUTPUT_BYTES_MAX, start - before)
    margin, text = (strip_escapes(part.decode(errors="replace")) for part in (data[:before], data))
    return excerpt(text, transcript.current().redactor.spans(text), len(margin), len(text)).strip()


# Ports


def lease_ports(worktree: Worktree, count: int) -> None:
    """Reserve `count` consecutive free TCP ports for a worktree. Raise `OSError` on failure.

    Do nothing if the worktree already has exactly that many ports reserved.
    """
    if len(_read_port_range(worktree.git_dir / _PORT_LEASE)) == count:
        return
    release_ports(worktree)
    if count == 0:
        return
    directory = state_home() / "ports"
    directory.mkdir(parents=True, exist_ok=True)
    with locked(directory.with_suffix(".lock")):
        block = _free_block(count, _leased(directory), seed=zlib.crc32(bytes(worktree.path)))
        (directory / str(block.start)).symlink_to(worktree.git_dir / _PORT_LEASE)
        write_atomically(worktree.git_dir / _PORT_LEASE, b"%d %d" % (block.start, block.stop), sync=False)


def release_ports(worktree: Worktree) -> None:
    """Free the TCP ports that are reserved for a worktree, if any."""
    (worktree.git_dir / _PORT_LEASE).unlink(missing_ok=True)


def _port_variables(worktree: Worktree) -> dict[str, str]:
    """Return `TESSERA_PORT_COUNT`, and each port as `TESSERA_PORT_0`, `TESSERA_PORT_1` and so on."""
    block = _read_port_range(worktree.git_dir / _PORT_LEASE)
    env = {f"TESSERA_PORT_{index}": str(port) for index, port in enumerate(block)}
    return env | {"TESSERA_PORT_COUNT": str(len(block))}


def _read_port_range(file: Path) -> range:
    try:
        start, stop = map(int, file.read_text().split())
    except (OSError, ValueError):
        return range(0)
    return range(start, stop)


def _leased(directory: Path) -> set[int]:
    """Return the TCP ports that are reserved for any worktree.

    `directory` has a symbolic link to each worktree's reservation file. Stale links are deleted.
    """
    ports: set[int] = set()
    for link in directory.iterdir():
        block = _read_port_range(link)
        if block and link.name == str(block.start):
            ports.update(block)
        else:
            link.unlink()
    return ports


def _free_block(count: int, leased: set[int], seed: int) -> range:
    """Return `count` consecutive TCP ports that are neither reserved (`leased`) nor in use.

    Other users' reservations are not visible, so `seed` varies where the search starts. That makes it
    unlikely that two users pick the same ports.
    """
    usable = _usable_ports()
    starts = range(usable.start, usable.stop - count + 1, count)
    for index in range(len(starts)):
        start = starts[(seed + index) % len(starts)]
        block = range(start, start + count)
        if leased.isdisjoint(block) and all(map(_is_free, block)):
            return block
    raise OSError(
        f"no block of {count} ports between {usable.start} and {usable.stop - 1} is free:"
        " lower `ports` in the [workspace] section"
    )


def _usable_ports() -> range:
    """Return the range of ports to lease from: `PORTS`, cut off where the ephemeral ports begin.

    If that would leave less than a quarter of `PORTS`, return all of `PORTS`.
    """
    below = range(PORTS.start, min(PORTS.stop, _read_port_range(_EPHEMERAL_RANGE).start))
    return below if len(below) >= len(PORTS) // 4 else PORTS


def _is_free(port: int) -> bool:
    for family, address in _ADDRESSES:
        with suppress(OSError), socket.socket(family) as probe:  # the system may lack IPv6
            try:
                probe.bind((address, port))
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    return False
    return True
