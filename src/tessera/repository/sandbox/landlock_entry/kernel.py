"""Linux system calls that the standard library does not offer."""

import ctypes
import os
import struct
import sys

# Landlock's access rights, from <linux/landlock.h>.
EXECUTE = 1 << 0
WRITE_FILE = 1 << 1
READ_FILE = 1 << 2
READ_DIR = 1 << 3
MAKE_CHAR = 1 << 6
MAKE_BLOCK = 1 << 11
TRUNCATE = 1 << 14
IOCTL_DEV = 1 << 15
RESOLVE_UNIX = 1 << 16
SCOPE_ABSTRACT_UNIX_SOCKET = 1 << 0
SCOPE_SIGNAL = 1 << 1

# The first version of Landlock's ABI that has each feature.
ABI_TRUNCATE = 3  # Linux 6.2
ABI_IOCTL_DEV = 5  # Linux 6.10
ABI_SCOPES = 6  # Linux 6.12
ABI_RESOLVE_UNIX = 9  # Linux 7.1

_CREATE_RULESET = 444
_ADD_RULE = 445
_RESTRICT_SELF = 446
_CREATE_RULESET_VERSION = 1
_RULE_PATH_BENEATH = 1
_PR_SET_DUMPABLE = 4
_PR_SET_CHILD_SUBREAPER = 36
_PR_SET_NO_NEW_PRIVS = 38
_CAPABILITY_VERSION_3 = 0x20080522
_LIBC = ctypes.CDLL(None, use_errno=True)


def call(function: str, *arguments: object) -> int:
    """Call a function of the C library. Raise `OSError` if it fails."""
    values = [ctypes.c_ulong(value) if isinstance(value, int) else value for value in arguments]
    result: int = getattr(_LIBC, function)(*values)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def landlock_abi() -> int:
    """Return the version of the kernel's Landlock ABI, or 0 if Landlock is unavailable."""
    try:
        return (
            call("syscall", _CREATE_RULESET, None, 0, _CREATE_RULESET_VERSION)
            if sys.platform == "linux"
            else 0
        )
    except OSError:
        return 0


def create_ruleset(rights: int, scopes: int) -> int:
    """Create a Landlock ruleset that denies `rights` by default, and return its file descriptor.

    `scopes` is a mask of `SCOPE_*` flags. For example, `SCOPE_SIGNAL` blocks signals to processes outside the
    sandbox.
    """
    attributes = struct.pack("=QQQ", rights, 0, scopes)
    return call("syscall", _CREATE_RULESET, attributes, len(attributes), 0)


def add_rule(ruleset: int, descriptor: int, rights: int) -> None:
    """Grant rights on an open file, or on everything below an open directory."""
    call("syscall", _ADD_RULE, ruleset, _RULE_PATH_BENEATH, struct.pack("=Qi", rights, descriptor), 0)


def restrict_self(ruleset: int) -> None:
    """Enforce a ruleset on this process and its future descendants."""
    forbid_new_privileges()
    call("syscall", _RESTRICT_SELF, ruleset, 0)


def forbid_new_privileges() -> None:
    """Prevent this process and its descendants from gaining privileges, for example through setuid."""
    call("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def drop_capabilities() -> None:
    """Give up all capabilities. After `forbid_new_privileges`, not even root regains them."""
    call("capset", ctypes.create_string_buffer(struct.pack("=Ii", _CAPABILITY_VERSION_3, 0)), bytes(24))


def become_subreaper() -> None:
    """Make this process adopt its orphaned descendants (`PR_SET_CHILD_SUBREAPER`)."""
    call("prctl", _PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def forbid_core_dump() -> None:
    """Keep this process from writing a core file when a signal ends it."""
    call("prctl", _PR_SET_DUMPABLE, 0, 0, 0, 0)
