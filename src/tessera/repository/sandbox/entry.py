"""The first program to run inside a sandbox. It executes the actual command.

Before that, it restores the signal handlers and environment variables that were disabled while the sandbox
was being set up.

This file runs as a script at every start, so it imports as little as possible.
"""

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
else:
    import _signal as signal  # the same functions without enums, whose import would double the start-up time

DEFERRED = "TESSERA_DEFERRED_"  # see `backend.deferred`
SCOPE_SOCKETS = "--scope-abstract-sockets"  # an option before the command
# Landlock's system calls.
_CREATE_RULESET = 444
_RESTRICT_SELF = 446
_SCOPE_ABSTRACT_UNIX_SOCKET = 1


def scope_abstract_sockets(*, apply: bool) -> bool:
    """Block connections to abstract Unix sockets that were created outside the sandbox.

    Return True on success, or False if the kernel does not support this. It needs Landlock and Linux 6.12 or
    later. If `apply` is False, only test for support.
    """
    import ctypes

    syscall = ctypes.CDLL(None).syscall
    word = ctypes.c_long
    attributes = (ctypes.c_uint64 * 3)(0, 0, _SCOPE_ABSTRACT_UNIX_SOCKET)  # no file or TCP rules
    ruleset = syscall(word(_CREATE_RULESET), attributes, word(ctypes.sizeof(attributes)), word(0))
    if ruleset < 0:
        return False
    try:
        return not apply or syscall(word(_RESTRICT_SELF), word(ruleset), word(0)) == 0
    finally:
        os.close(ruleset)


def execute(argv: list[str]) -> int:
    """Replace this process with a command. If that fails, return the exit code that a shell would."""
    if argv[0] == SCOPE_SOCKETS:
        argv = argv[1:]
        if not scope_abstract_sockets(apply=True):
            sys.stderr.write(
                f"cannot run {argv[0]} in the sandbox: Landlock did not block abstract sockets\n"
            )
            return 126
    for name in ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGPIPE", "SIGXFSZ"):
        signal.signal(getattr(signal, name), signal.SIG_DFL)
    env = {name.removeprefix(DEFERRED): value for name, value in os.environ.items()}
    try:
        os.execvpe(argv[0], argv, env)  # noqa: S606
    except OSError as error:
        sys.stderr.write(f"cannot run {argv[0]} in the sandbox: {error.strerror}\n")
        return 127 if isinstance(error, FileNotFoundError) else 126


if __name__ == "__main__":
    sys.exit(execute(sys.argv[1:]))
