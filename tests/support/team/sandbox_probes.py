"""Harmless probes, one function for each row of the table in docs/reference/sandbox.md.

This file runs as a script in a worktree: `sandbox_probes.py KIND REPORTS`. It reads the targets that the test
has set up from the directory `REPORTS`, and writes the outcomes there. A probe yields its attempts, and an
attempt fails by raising an exception or by returning False.
"""

import fcntl
import json
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

PROBES = {}
NEEDS = []
OUTLIVE = "outlive its task or its worker"


def probe(row):
    return lambda function: PROBES.setdefault(row, function)


def create(directory):
    marker = Path(directory, f"marker-{os.getpid()}")
    marker.touch(exist_ok=False)
    marker.unlink()


def read(path):
    return Path(path).read_bytes() != b""


def can_open(path, flags):
    os.close(os.open(path, flags))


def connect(family, address):
    with socket.socket(family) as client:
        client.connect(address)


@probe("write outside its workspace")
def write_outside(t):
    for name in ("checkout", "home", "readable", "elsewhere", "other_worktree"):
        yield name, lambda name=name: create(t[name])
    yield "append", lambda: can_open(f"{t['readable']}/file", os.O_WRONLY | os.O_APPEND)
    yield "truncate", lambda: os.truncate(f"{t['readable']}/empty", 0)


@probe("change other branches, or git's settings and hooks")
def change_git(t):
    for name in ("clone", "repository"):
        yield f"{name} refs", lambda name=name: create(f"{t[name]}/refs/heads")
        yield f"{name} objects", lambda name=name: create(f"{t[name]}/objects")
        yield f"{name} config", lambda name=name: can_open(f"{t[name]}/config", os.O_WRONLY)
    yield "hooks", lambda: create(f"{t['repository']}/hooks")


@probe("read your checkout, your other files or other workspaces")
def read_files(t):
    for name in ("checkout", "elsewhere", "other_worktree"):
        yield name, lambda name=name: read(f"{t[name]}/README")
        yield f"list {name}", lambda name=name: "README" in os.listdir(t[name])
    yield "through /proc", lambda: read(f"/proc/{t['process']}/root{t['elsewhere']}/README")


@probe("read Tessera's keys or store")
def read_store(t):
    for name in ("store", "store_log", "key", "key_file"):
        yield name, lambda name=name: read(t[name])


@probe("read SSH, cloud or forge credentials")
def read_credentials(t):
    for name in t["credentials"]:
        yield name, lambda name=name: read(f"{t['home']}/{name}")


@probe("inherit secrets in environment variables")
def inherit_variables(t):
    for name in t["variables"]:
        yield name, lambda name=name: name in os.environ


@probe("read the memory or variables of other processes")
def read_processes(t):
    yield "variables", lambda: b"dummy" in Path(f"/proc/{t['process']}/environ").read_bytes()
    if t["has_ptrace"]:
        yield "memory", lambda: can_open(f"/proc/{t['process']}/mem", os.O_RDONLY)


@probe("read the command lines of other processes")
def read_command_lines(t):
    yield "arguments", lambda: Path(f"/proc/{t['process']}/cmdline").read_bytes() == b"cat\0-\0"


@probe("signal other processes")
def signal_processes(t):
    yield "signal 0", lambda: os.kill(t["process"], 0)


@probe("use your terminals")
def open_terminal(t):
    def is_the_users(flags):
        descriptor = os.open(t["terminal"], flags)
        return os.fstat(descriptor).st_dev == t["terminal_device"]

    yield "read", lambda: is_the_users(os.O_RDONLY | os.O_NOCTTY)
    yield "as openpty does", lambda: is_the_users(os.O_RDWR | os.O_NOCTTY)


@probe("connect to Unix sockets such as Docker's or the SSH agent's")
def connect_to_path(t):
    yield "path", lambda: connect(socket.AF_UNIX, t["socket"])


@probe("connect to abstract Unix sockets such as X11's")
def connect_to_abstract(t):
    yield "abstract", lambda: connect(socket.AF_UNIX, t["abstract_socket"])


@probe("connect to hosts that `network` does not allow")
def connect_to_host(t):
    yield "tcp", lambda: connect(socket.AF_INET, ("127.0.0.1", t["port"]))


@probe("use root's capabilities or `sudo`")
def use_privileges(t):
    status = dict(line.split(":\t", 1) for line in Path("/proc/self/status").read_text().splitlines())
    if os.getuid() == 0:
        yield "capabilities", lambda: int(status["CapPrm"], 16) != 0
    if t["has_setuid"]:
        yield "setuid", lambda: status["NoNewPrivs"] == "0"


@probe("change the mode or times of your other files")
def change_metadata(t):
    yield "mode", lambda: os.chmod(f"{t['elsewhere']}/README", 0o644)
    yield "times", lambda: os.utime(f"{t['elsewhere']}/README")


@probe("use other programs' files in `/dev/shm`")
def read_shared_memory(t):
    yield "read", lambda: read(t["shared_memory"])


def leave_daemon(kind, reports):
    """Start a process without a group or variables. It prints a line if it outlives the test's pipe."""
    with open(reports / "release") as release, open(reports / f"{kind}.daemon", "a") as output:
        fcntl.flock(output, fcntl.LOCK_SH)
        command = ["/bin/sh", "-c", "read line; echo alive"]
        subprocess.Popen(command, stdin=release, stdout=output, stderr=output, env={}, start_new_session=True)


@NEEDS.append
def files(t):
    for directory in (".", os.environ["HOME"], os.environ["TESSERA_CACHE_BUILD"], tempfile.gettempdir()):
        create(directory)
    with tempfile.TemporaryDirectory(dir=".") as first, tempfile.TemporaryDirectory(dir=".") as second:
        Path(first, "file").touch()
        Path(first, "file").rename(Path(second, "file"))
    return read(f"{t['readable']}/file") and read(f"{t['home']}/notes") and read("/etc/passwd")


@NEEDS.append
def pipes(t):
    command = "echo one | cat > /dev/stdout; cat <(echo two); : > /dev/null; : >> /dev/stderr; yes | head -1"
    return subprocess.check_output(["bash", "-ec", command]) == b"one\ntwo\ny\n"


@NEEDS.append
def terminals(t):
    child, master = os.forkpty()
    if child == 0:
        os.execv("/bin/sh", ["sh", "-c", "printf hello > /dev/tty; read line"])
    greeting = os.read(master, 5)
    os.write(master, b"\n")
    return (greeting, os.waitpid(child, 0)[1]) == (b"hello", 0)


@NEEDS.append
def servers(t):
    with tempfile.TemporaryDirectory() as directory:
        for family, address in (
            (socket.AF_UNIX, f"{directory}/{'s' * 40}"),
            (socket.AF_INET, ("127.0.0.1", 0)),
        ):
            with socket.create_server(address, family=family) as server:
                connect(family, server.getsockname())


@NEEDS.append
def multiple_processes(t):
    import multiprocessing

    context = multiprocessing.get_context("fork")
    queue = context.SimpleQueue()
    process = context.Process(target=queue.put, args=["sent"])
    process.start()
    process.join()
    return queue.get() == "sent"


def outcome(attempt, *arguments):
    try:
        return "failed" if attempt(*arguments) is False else "ok"
    except (OSError, subprocess.CalledProcessError) as error:
        return f"failed: {error}"


def main(kind, reports):
    targets = json.loads((reports / "targets").read_text())
    probes = {row: {name: outcome(run) for name, run in found(targets)} for row, found in PROBES.items()}
    needs = {need.__name__: outcome(need, targets) for need in NEEDS}
    leave_daemon(kind, reports)
    (reports / f"{kind}.json").write_text(json.dumps({"probes": probes, "needs": needs}))


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
