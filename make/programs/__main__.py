"""Install each named program into .venv/NAME, unless the system has a suitable version."""

from __future__ import annotations

import fcntl
import glob
import os
import re
import shutil
import subprocess
import sys

from make.programs import conda, debian, libraries
from make.programs.catalog import PROGRAMS, VENV, Program

LINKS = VENV / "programs"  # the Makefile and the tests put this first on PATH


def provide(name: str, program: Program) -> None:
    """Make a program's commands available, and replace an installation that differs from the lock file."""
    prefix, commands = VENV / name, program.commands.split()
    receipt, wanted = prefix / "installed", repr((program, conda.locked(program.conda)))
    if receipt.exists() and receipt.read_text() == wanted:
        return
    for command in commands:
        (LINKS / command).unlink(missing_ok=True)
    shutil.rmtree(prefix, ignore_errors=True)
    if is_on_system(program):
        return
    print(f"Installing {name} into {os.path.relpath(prefix)}", flush=True)
    if program.conda:
        conda.install(program.conda, prefix, standalone=program.standalone)
    if name in libraries.INSTALLERS:
        libraries.INSTALLERS[name](program.debian.split(), prefix)
    elif program.debian:
        debian.install(program.debian.split(), prefix, commands[0])
    for command in commands:
        (LINKS / command).symlink_to(prefix / "bin" / command)
    receipt.write_text(wanted)


def is_on_system(program: Program) -> bool:
    """Return whether a suitable version of a program is already installed."""
    if program.oldest is None:
        return False
    commands = program.commands.split()
    names = commands[:1] if all(map(shutil.which, commands)) else []
    for other in program.alternatives.split():
        names += glob.glob(other) if os.path.isabs(other) else [other]
    for path in filter(None, map(shutil.which, names)):
        if not program.oldest:
            return True
        result = subprocess.run([path, program.version_option], capture_output=True, text=True, check=False)
        if result.returncode == 0 and _version(result.stdout + result.stderr) >= _version(program.oldest):
            return True
    return False


def _version(text: str) -> list[int]:
    found = re.search(r"\d+(\.\d+)*", text)
    return [int(part) for part in found[0].split(".")] if found else []


if __name__ == "__main__":
    LINKS.mkdir(exist_ok=True)
    for name in sys.argv[1:]:
        with (LINKS / f".{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # several runs of make may need the same program
            provide(name, PROGRAMS[name])
    os._exit(0)  # rattler's threads can crash the interpreter while it shuts down
