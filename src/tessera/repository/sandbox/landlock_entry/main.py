"""Sandbox this process with Landlock, then execute a command.

The arguments are the Landlock ABI version, the access rules, `--` and the command. An example of such an
argument list is `6 read:/usr write:/work -- make test`.
"""

import fcntl
import os
import stat
import sys

from .. import entry
from . import kernel, reaper

LIST = "list"
READ = "read"
WRITE = "write"
DEVICE = "device"
SHARED = "shared"

_ALL = (kernel.RESOLVE_UNIX << 1) - 1
_FOR_FILES = (
    kernel.EXECUTE
    | kernel.WRITE_FILE
    | kernel.READ_FILE
    | kernel.TRUNCATE
    | kernel.IOCTL_DEV
    | kernel.RESOLVE_UNIX
)
_WRITE = _ALL & ~(kernel.MAKE_CHAR | kernel.MAKE_BLOCK)
_RIGHTS = {
    LIST: kernel.READ_DIR,
    READ: kernel.EXECUTE | kernel.READ_FILE | kernel.READ_DIR | kernel.RESOLVE_UNIX,
    WRITE: _WRITE,
    DEVICE: kernel.READ_FILE | kernel.WRITE_FILE | kernel.IOCTL_DEV,
    SHARED: _WRITE & ~(kernel.EXECUTE | kernel.READ_DIR | kernel.RESOLVE_UNIX),  # for POSIX semaphores
}


def main(arguments: list[str]) -> int:
    """Replace this process with the confined command. If that fails, return an exit code."""
    end = arguments.index("--")
    abi, *rules = arguments[:end]
    try:
        ruleset = _ruleset(int(abi), rules)
        reaper.fork()
        kernel.restrict_self(ruleset)
        kernel.drop_capabilities()
    except OSError as error:
        sys.stderr.write(f"cannot apply the Landlock sandbox: {error}\n")
        return reaper.FAILED
    return entry.execute(arguments[end + 1 :])


def _ruleset(abi: int, rules: list[str]) -> int:
    """Create a Landlock ruleset from `KIND:PATH` rules, and return its file descriptor.

    The ruleset denies all other access that version `abi` of Landlock can restrict.
    """
    if sys.platform != "linux":
        raise OSError("this sandbox needs Linux")
    handled = _ALL
    handled &= ~kernel.IOCTL_DEV if abi < kernel.ABI_IOCTL_DEV else _ALL
    handled &= ~kernel.RESOLVE_UNIX if abi < kernel.ABI_RESOLVE_UNIX else _ALL
    scopes = kernel.SCOPE_ABSTRACT_UNIX_SOCKET | kernel.SCOPE_SIGNAL if abi >= kernel.ABI_SCOPES else 0
    ruleset = kernel.create_ruleset(handled, scopes)
    for rule in rules:
        kind, _, path = rule.partition(":")
        try:
            descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
        except OSError:  # without a rule, the path is denied
            continue
        mode = os.fstat(descriptor).st_mode
        if not stat.S_ISLNK(mode):
            kernel.add_rule(
                ruleset, descriptor, _RIGHTS[kind] & handled & (_ALL if stat.S_ISDIR(mode) else _FOR_FILES)
            )
        os.close(descriptor)
    for stream in range(3):
        _allow_reopening(ruleset, stream, handled)
    return ruleset


def _allow_reopening(ruleset: int, stream: int, handled: int) -> None:
    """Add a rule that lets the command reopen a standard `stream`, for example as `/dev/stdout`.

    Landlock would otherwise deny this if the stream is a terminal or a file outside the sandbox.
    """
    if os.isatty(stream):
        rights = _RIGHTS[DEVICE]
    elif not stat.S_ISREG(os.fstat(stream).st_mode):
        return
    elif fcntl.fcntl(stream, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY:
        rights = kernel.READ_FILE
    else:
        rights = kernel.WRITE_FILE | kernel.TRUNCATE
    try:
        kernel.add_rule(ruleset, stream, rights & handled)
    except OSError:  # a file without a path, such as a memfd, needs no rule
        return
