"""Make sure that killing a sandboxed command's process group also kills all of its descendants.

Tessera stops a command by killing its process group. A descendant that has left the group would survive,
because Landlock has no PID namespace. To prevent that, a command runs as a chain of three processes:

1. The original process stays in the group, and exits with the command's exit code.
2. Its child, the reaper, leaves the group and adopts all orphans. When the original process dies, the
   reaper kills them.
3. The reaper's child rejoins the group and runs the command. Only this process is sandboxed.

A command that exits normally may leave background processes, such as a server, which must keep running. The
original process then forks a stand-in for itself before it exits. Killing the process group later kills the
stand-in, and the reaper cleans up as in step 2.
"""

import os
import select
import sys

from . import kernel, terminals

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
else:
    import _signal as signal  # the same functions without enums, whose import would double the start-up time

FAILED = 125  # the exit code if the sandbox itself fails
_GRACE_SECONDS = 2  # after SIGTERM; shorter than the time after which Tessera would kill the reaper
_FOR_COMMAND = {signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}  # sent to the whole group


def fork() -> None:
    """Fork twice, and return only in the grandchild, which will run the sandboxed command.

    The child adopts the command's orphans and later kills them. The calling process waits and exits with the
    command's exit code.
    """
    group = os.getpgrp()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _FOR_COMMAND)
    (lifeline, held) = os.pipe()  # the reaper reads an end of file when the original process dies
    (reports, report) = os.pipe()  # carries the command's exit code from the reaper to the original process
    if reaper := os.fork():
        os.close(report)
        _exit_like_command(reaper, reports)
    os.close(held)
    os.setpgid(0, 0)
    kernel.become_subreaper()
    listener = terminals.listen()
    if command := os.fork():
        try:
            _supervise(command, lifeline, report, listener)
        finally:
            _kill_descendants()
            os._exit(0)
    os.setpgid(0, group)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _exit_like_command(reaper: int, reports: int) -> None:
    """In the original process, wait for the command's result, and exit with the same code or signal."""
    os.closerange(0, 3)
    code, has_leftovers = map(int, os.read(reports, 64).split() or (FAILED, False))
    if not has_leftovers:
        os.waitpid(reaper, 0)
    elif os.fork() == 0:
        os.read(reports, 1)  # returns when the reaper exits
        os._exit(0)
    if code < 0:
        kernel.forbid_core_dump()
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [-code])
        os.kill(os.getpid(), -code)
    os._exit(code)


def _supervise(command: int, lifeline: int, report: int, listener: int | None) -> None:
    """Reap the sandboxed command's processes until they have all exited.

    Return early, without killing them, if the `lifeline` pipe closes or 2 seconds after SIGTERM.

    Args:
        command: The command's process id.
        lifeline: A pipe that closes when this process's parent dies.
        report: A pipe that receives the command's exit code.
        listener: A seccomp descriptor on which requests to open a terminal arrive, if any.
    """
    if sys.platform != "linux":
        raise OSError("this sandbox needs Linux")
    signals, wakeup = os.pipe2(os.O_NONBLOCK)
    os.closerange(0, 3)
    signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
    for number in (signal.SIGCHLD, signal.SIGTERM, signal.SIGALRM):
        signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD, signal.SIGTERM, signal.SIGALRM])
    sources = [lifeline, signals] if listener is None else [lifeline, signals, listener]
    while _reap(command, report):
        ready = select.select(sources, [], [])[0]
        received = os.read(signals, 4096) if signals in ready else b""
        if lifeline in ready or signal.SIGALRM in received:
            return
        if signal.SIGTERM in received:
            signal.alarm(_GRACE_SECONDS)
        if listener is not None and listener in ready:
            terminals.serve(listener)


def _reap(command: int, report: int) -> bool:
    """Reap exited children, and return True if any children are still running.

    If the process `command` has exited, write its exit code to the pipe `report`.
    """
    code = None
    has_children = True
    try:
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            if exited[0] == command:
                code = os.waitstatus_to_exitcode(exited[1])
    except ChildProcessError:
        has_children = False
    if code is not None:
        os.write(report, b"%d %d" % (code, has_children))
    return has_children


def _kill_descendants() -> None:
    """Kill all descendants of this process, one generation at a time.

    This process must be a subreaper, so that it adopts the children of each child that it kills.
    """
    while True:
        try:
            os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return
        # Signal only direct children, whose ids cannot be reused until this process reaps them.
        children = [int(name) for name in os.listdir("/proc") if name.isdigit() and _is_child(name)]
        for child in children:
            os.kill(child, signal.SIGKILL)
        for child in children:
            os.waitpid(child, 0)


def _is_child(pid: str) -> bool:
    try:
        with open(f"/proc/{pid}/stat", "rb") as status:
            # After the name in parentheses come the state and the parent's id.
            return status.read().rpartition(b")")[2].split()[1:2] == [b"%d" % os.getpid()]
    except OSError:
        return False
