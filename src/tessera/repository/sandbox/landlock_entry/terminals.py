"""Let a confined process open the pseudo-terminals that it creates, but no others.

Landlock rules are too coarse for this: allowing /dev/pts would let a command read what the user types in any
terminal. So /dev/pts stays denied, and a seccomp filter intercepts the `open` calls that `openpty` makes.

A supervisor outside the sandbox (`reaper.py`) checks that the process created the terminal, and then opens
the terminal for it. A process that evades the filter is simply denied by Landlock.
"""

import ctypes
import os
import struct

from . import kernel

# For each machine: its AUDIT_ARCH value, the number of `seccomp`, and the calls that open a file. Each of
# those maps to the position of its path argument, which the flags follow.
_MACHINES = {
    "x86_64": (0xC000003E, 317, {2: 0, 257: 1}),
    "aarch64": (0xC00000B7, 277, {56: 1}),
}
# BPF instructions.
_LOAD = 0x20
_AND = 0x54
_JUMP_IF_EQUAL = 0x15
_RETURN = 0x06
# Offsets in struct seccomp_data.
_NUMBER_OFFSET = 0
_ARCH_OFFSET = 4
_ARGUMENTS_OFFSET = 16
_ALLOW = 0x7FFF0000
_NOTIFY = 0x7FC00000
_SET_MODE_FILTER = 1
_NEW_LISTENER = 1 << 3
_SPEC_ALLOW = 1 << 2  # without this, older kernels slow the process down
# Requests for ioctl.
_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_ADD_DESCRIPTOR = 0x40182103
_CONTINUE = 1
_ADD_AND_SEND = 2
_NOTIFICATION = struct.Struct("=QI4xi12x6Q")  # id, thread, system call, arguments
_DIRECTORY = b"/dev/pts/"


def listen() -> int | None:
    """Install a seccomp filter that intercepts attempts to open a pseudo-terminal.

    The filter applies to this process and its descendants. Return the file descriptor to pass to `serve`, or
    None if this system does not support the filter.
    """
    machine = _MACHINES.get(os.uname().machine)
    if machine is None:
        return None
    arch, seccomp, calls = machine
    # An instruction is: its operation, how many to skip if true, how many if false, and its operand.
    program = [(_LOAD, 0, 0, _ARCH_OFFSET), (_JUMP_IF_EQUAL, 1, 0, arch), (_RETURN, 0, 0, _ALLOW)]
    for number, position in calls.items():
        program += [
            (_LOAD, 0, 0, _NUMBER_OFFSET),
            (_JUMP_IF_EQUAL, 0, 4, number),
            (_LOAD, 0, 0, _ARGUMENTS_OFFSET + 8 * (position + 1)),
            (_AND, 0, 0, os.O_ACCMODE | os.O_NOCTTY | os.O_CREAT),
            (_JUMP_IF_EQUAL, 0, 1, os.O_RDWR | os.O_NOCTTY),
            (_RETURN, 0, 0, _NOTIFY),
        ]
    program.append((_RETURN, 0, 0, _ALLOW))
    code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *step) for step in program))
    header = struct.pack("HP", len(program), ctypes.addressof(code))
    try:
        kernel.forbid_new_privileges()
        return kernel.call("syscall", seccomp, _SET_MODE_FILTER, _NEW_LISTENER | _SPEC_ALLOW, header)
    except OSError:
        return None


def serve(listener: int) -> None:
    """Respond to one intercepted `open` system call, read from the seccomp descriptor `listener`.

    Landlock denies all pseudo-terminals. So if the sandboxed process is opening one that it created, open the
    terminal on its behalf. Let any other call proceed, subject to Landlock.
    """
    buffer = ctypes.create_string_buffer(_NOTIFICATION.size)
    try:
        kernel.call("ioctl", listener, _RECEIVE, buffer)
        request, thread, number, *arguments = _NOTIFICATION.unpack(buffer.raw)
        position = _MACHINES[os.uname().machine][2][number]
        if not _open_for(listener, request, thread, *arguments[position : position + 2]):
            kernel.call("ioctl", listener, _SEND, struct.pack("=QqiI", request, 0, 0, _CONTINUE))
    except OSError:  # the caller was interrupted or has exited
        return


def _open_for(listener: int, request: int, thread: int, path_address: int, flags: int) -> bool:
    """Open a pseudo-terminal on behalf of the sandboxed `thread`. Return True on success.

    Return False unless the requested path is a pseudo-terminal whose master side the thread holds.
    """
    try:
        with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:
            path = os.pread(memory.fileno(), len(_DIRECTORY) + 8, path_address).partition(b"\0")[0]
        index = path.removeprefix(_DIRECTORY)
        if not (path.startswith(_DIRECTORY) and index.isdigit() and _holds_master(thread, index)):
            return False
        # O_NOCTTY would report this call too. It is not needed, because the reaper leads no session.
        with open(path, "r+b", buffering=0) as terminal:
            if not _holds_master(thread, index):  # the index was reused; from now on it cannot be
                return False
            reply = struct.pack("=QIIII", request, _ADD_AND_SEND, terminal.fileno(), 0, flags & os.O_CLOEXEC)
            os.set_blocking(terminal.fileno(), not flags & os.O_NONBLOCK)
            kernel.call("ioctl", listener, _ADD_DESCRIPTOR, reply)
    except (OSError, OverflowError):
        return False
    return True


def _holds_master(thread: int, index: bytes) -> bool:
    for name in os.listdir(f"/proc/{thread}/fdinfo"):
        try:
            with open(f"/proc/{thread}/fdinfo/{name}", "rb") as info:
                if b"tty-index:\t%s\n" % index in info.readlines():
                    return True
        except FileNotFoundError:  # closed in the meantime
            continue
    return False
