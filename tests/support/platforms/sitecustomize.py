"""Make Tessera see the platform in `SIMULATED_PLATFORM`. Python loads this file at start-up.

Tessera's modules get altered views of the system's modules. Other packages still see Linux, for which their
compiled parts were built.
"""

import _socket
import builtins
import errno
import fcntl
import marshal
import os
import resource
import struct
import sys
from functools import cache
from importlib.machinery import SourceFileLoader
from types import CodeType, ModuleType

PLATFORM = os.environ["SIMULATED_PLATFORM"]
MISSING = {
    "darwin": {
        "os": "waitid fdatasync pipe2 O_PATH O_TMPFILE pidfd_open sched_getaffinity posix_fadvise",
        "fcntl": "F_OFD_SETLK F_OFD_GETLK",
        "select": "epoll",
        "socket": "SO_PEERCRED MSG_CMSG_CLOEXEC TCP_KEEPIDLE TCP_USER_TIMEOUT",
    },
    "win32": {
        "os": "fork register_at_fork getuid geteuid getpgid getsid killpg uname fchmod fdatasync pread"
        " statvfs waitid O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK",
        "select": "poll epoll POLLIN",
        "signal": "SIGKILL SIGHUP SIGQUIT SIGPIPE SIGCHLD SIGALRM SIGUSR1 SIGWINCH pthread_sigmask",
        "socket": "AF_UNIX SO_PEERCRED MSG_DONTWAIT",
        "time": "clock_gettime clock_gettime_ns tzset",
    },
}[PLATFORM]
POSIX_MODULES = ("fcntl", "grp", "pty", "pwd", "resource", "termios", "tty", "uvloop")
F_FULLFSYNC = 51
real_import, real_get_code = builtins.__import__, SourceFileLoader.get_code


def darwin_fcntl(file, command, argument=0):
    """Translate the commands and the `struct flock` of Apple's sys/fcntl.h to Linux's."""
    if command == F_FULLFSYNC:
        return os.fsync(file)
    if command in (fcntl.F_OFD_SETLK, fcntl.F_OFD_GETLK):
        raise OSError(errno.EINVAL, "not a command on macOS")
    if command not in (90, 92):
        return fcntl.fcntl(file, command, argument)
    start, length, pid, kind, whence = struct.unpack("qqihh", argument)
    lock = struct.pack("hhqqi0q", kind, whence, start, length, pid)
    lock = fcntl.fcntl(file, fcntl.F_OFD_SETLK if command == 90 else fcntl.F_OFD_GETLK, lock)
    kind, whence, start, length, pid = struct.unpack("hhqqi0q", lock)
    return struct.pack("qqihh", start, length, pid, kind, whence)


def darwin_getsockopt(connection, level, option, *size):
    """Answer LOCAL_PEERCRED with a `struct xucred`."""
    real = _socket.socket.getsockopt
    if (connection.family, level, option) != (_socket.AF_UNIX, 0, 1):
        return real(connection, level, option, *size)
    _, uid, _ = struct.unpack("3i", real(connection, _socket.SOL_SOCKET, _socket.SO_PEERCRED, 12))
    return struct.pack("=II68x", 0, uid)


@cache
def view_of(module):
    def attribute(name):
        if name in missing:
            raise AttributeError(f"{PLATFORM} has no {module.__name__}.{name}")
        return getattr(module, name)

    view, missing = ModuleType(module.__name__), MISSING.get(module.__name__, "").split()
    view.__getattr__ = attribute
    if module is sys:
        view.platform = PLATFORM
    elif module is fcntl:
        view.fcntl, view.F_FULLFSYNC = darwin_fcntl, F_FULLFSYNC
    elif module.__name__ == "socket":
        module.socket.getsockopt = darwin_getsockopt
    elif module.__name__ == "psutil":
        view.LINUX, environ = False, module.Process.environ
        # macOS hides the environment of its own programs.
        module.Process.environ = lambda self: {} if self.name() in ("sh", "sleep") else environ(self)
    return view


def simulated_import(name, globals=None, locals=None, fromlist=(), level=0):
    module = real_import(name, globals, locals, fromlist, level)
    if (globals or {}).get("__name__", "").partition(".")[0] != "tessera":
        return module
    if PLATFORM == "win32" and name in POSIX_MODULES:
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    return view_of(module) if name in ("sys", "psutil", *MISSING) else module


def without_proc(value):
    """Point the paths under /proc in compiled code at a directory that does not exist."""
    if isinstance(value, CodeType):
        return value.replace(co_consts=tuple(map(without_proc, value.co_consts)))
    return f"/missing{value}" if isinstance(value, str) and value.startswith("/proc") else value


def get_code(loader, name):
    code = real_get_code(loader, name)
    return without_proc(code) if name.startswith("tessera.") and b"/proc" in marshal.dumps(code) else code


builtins.__import__, SourceFileLoader.get_code = simulated_import, get_code
resource.setrlimit(
    resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
)  # as on macOS
