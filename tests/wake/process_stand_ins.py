"""A script that plays the processes around an agent. Each one runs until its standard input ends.

The first argument is the role:

- `agent`: print the process id.
- `service`: print the ids of the agents that the wake service would find, again after each line of input.
- `flag COMMAND...`: set `NoNewPrivs`, and become the command.
- `filter COMMAND...`: install a seccomp filter, and become the command.
- `parent`: start each line of input, a command in JSON, as a child that shares the standard output.
"""

from __future__ import annotations

import ctypes
import json
import os
import subprocess
import sys

from tessera.repository.sandbox.landlock_entry import kernel, terminals

PROGRAM = "stand-in-agent"
_PR_SET_NAME = 15


def command(*words: str) -> list[str]:
    return [sys.executable, __file__, *words]


def _report(value: object) -> None:
    sys.stdout.write(json.dumps(value) + "\n")
    sys.stdout.flush()


def _agent() -> None:
    kernel.call("prctl", _PR_SET_NAME, ctypes.c_char_p(PROGRAM.encode()), 0, 0, 0)
    _report(os.getpid())
    sys.stdin.read()


def _service() -> None:
    from tessera.wake.sessions import running_programs

    while True:
        _report([process.pid for process in running_programs.processes(PROGRAM)])
        if not sys.stdin.readline():
            return


def _parent() -> None:
    children = [subprocess.Popen(json.loads(line), stdin=subprocess.PIPE) for line in sys.stdin]
    for child in children:
        child.communicate()


def _main(role: str, *rest: str) -> None:
    if role == "flag":
        kernel.forbid_new_privileges()
    elif role == "filter":
        assert terminals.listen() is not None
    if rest:
        os.execv(rest[0], rest)
    {"agent": _agent, "service": _service, "parent": _parent}[role]()


if __name__ == "__main__":
    _main(*sys.argv[1:])
