"""Run a page's examples as a reader would paste them."""

import os
import re
import select
import signal
import socket
import subprocess
import sys
import tempfile
import termios
from contextlib import suppress
from pathlib import Path

from tessera.agent_programs import PROGRAMS
from tests.system.pages.comparison import matches
from tests.system.pages.examples import SEPARATOR, examples_in, script_of

ROOT = Path(__file__).parents[3]
SETUPS = Path(__file__).parent / "setups"
PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
OFFLINE_MODEL = ROOT / "examples" / "offline_model.py"
PORTS = ("8787", "9464")  # the service and a worker's metrics
ROWS_AND_COLUMNS = (200, 100)
ERASED_LINE = re.compile(r"^.*\n.*\x1b\[1A\x1b\[2K", re.MULTILINE)
ESCAPE_SEQUENCE = re.compile(r"\x1b\[[\d;?]*[A-Za-z]")


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return str(free.getsockname()[1])


def assert_as_shown(page, path=PATH):
    # The home directory's path is short, so that printed paths do not wrap.
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as home:
        outputs = follow(page, Path(home).resolve(), path)
    for example, printed in outputs:
        failure = f"{page.name}, line {example.line}, printed:\n{printed}"
        assert not re.search(r"\wWarning: ", printed), failure
        if example.output is None:
            assert "Traceback" not in printed, failure
        else:
            assert matches(example.output, printed), failure


def follow(page, home, path=PATH):
    """Run a page in `home/project`, and return each example with its output.

    In the output, `home` is `/home/you`.
    """
    examples = examples_in(page.read_text(encoding="utf-8"))
    prefix = "" if page.parent == ROOT else f"{page.parent.name}-"
    setup = SETUPS / f"{prefix}{page.stem}.sh"
    script = f"export TESSERA_PORT=8787\n{setup.read_text() if setup.exists() else ''}\n{script_of(examples)}"
    ports = {port: free_port() for port in PORTS}

    output = paste(_replace_words(script, ports), home, path)

    output = output.replace(str(home), "/home/you")
    output = _replace_words(output, {actual: shown for shown, actual in ports.items()})
    return list(zip(examples, output.split(f"{SEPARATOR}\n")[1:-1], strict=True))


def paste(script, home, path=PATH):
    """Run a script in `home/project`, with the offline model, and return its output."""
    (home / "project").mkdir(exist_ok=True)
    env = {name: value for name, value in os.environ.items() if not name.startswith(("TESSERA_", "XDG_"))}
    for program in PROGRAMS.values():  # the reader is a person, even if an agent runs these tests
        for name in program.marker_variables:
            env.pop(name, None)
    env |= {"HOME": str(home), "PATH": path, "CHECKOUT": str(ROOT)}
    command = [sys.executable, OFFLINE_MODEL, "bash", "-c", f". '{SETUPS}/common.sh'\n{script}"]
    return run_in_terminal(command, home / "project", env)


def run_in_terminal(command, directory, env):
    """Run a command that must succeed, and return what its terminal shows. Nothing is typed."""
    screen, terminal = os.openpty()
    termios.tcsetwinsize(terminal, ROWS_AND_COLUMNS)
    process = subprocess.Popen(
        command,
        cwd=directory,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=terminal,
        stderr=terminal,
        start_new_session=True,
    )
    try:
        output = _displayed(_read_until_exit(screen, process))
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        os.close(terminal)
        os.close(screen)
    assert process.returncode == 0, output
    return output


def _read_until_exit(screen, process):
    data = b""
    while True:
        has_exited = process.poll() is not None
        if select.select([screen], [], [], 0.1)[0]:
            data += os.read(screen, 65536)
        elif has_exited:
            return data.decode()


def _displayed(output):
    """Remove colours, byte order marks, and progress lines that were overwritten."""
    output = ERASED_LINE.sub("", output).replace("\ufeff", "")
    lines = ESCAPE_SEQUENCE.sub("", output).split("\r\n")
    return "\n".join(line.rpartition("\r")[2].rstrip() for line in lines)


def _replace_words(text, replacements):
    for old, new in replacements.items():
        text = re.sub(rf"\b{re.escape(old)}\b", new, text)
    return text
