"""The systemd units and the launchd job, with their paths moved into a temporary directory."""

from __future__ import annotations

import plistlib
import re
import shlex
import socket
import subprocess
from configparser import ConfigParser
from pathlib import Path

import pytest

import tessera
from tests.system.deploy.first_use import (
    PIPELINE,
    finish_a_task,
    is_finished,
    key_in,
    log_in,
    register,
    run_the_pipeline,
    wake_socket,
)
from tests.system.deploy.host import DEPLOY, TESSERA, Host, documented, values_of

pytestmark = pytest.mark.external


URL = "http://127.0.0.1:8787"
SPECIFIERS = {"%S": "/var/lib", "%h": "/home", "%t": "/run"}
# Moves a listening socket from standard input to where systemd passes it.
ACTIVATE = ["sh", "-c", 'export LISTEN_PID=$$ LISTEN_FDS=1; exec "$@" 3<&0 < /dev/null', "sh"]


def relocated(host: Host, text: str) -> str:
    """Move the absolute paths in a text under the host's directory."""
    return re.sub(r"(?<![\w/])(?=/(etc|home|opt|run|var)/)", str(host.root), text)


def unit(host: Host, name: str) -> dict[str, str]:
    """Return the settings in a unit's [Service] or [Socket] section."""
    text = re.sub(r"%\w", lambda found: SPECIFIERS[found[0]], (DEPLOY / "systemd" / name).read_text())
    parser = ConfigParser(interpolation=None, delimiters="=")
    parser.optionxform = str
    parser.read_string(relocated(host, text))
    return dict(parser[name.rpartition(".")[2].title()])


def environment(settings: dict[str, str]) -> dict[str, str]:
    """Return a service's variables. Those in its file take precedence, and `-` makes the file optional."""
    assignments = shlex.split(settings.get("Environment", ""))
    file = settings.get("EnvironmentFile", "-")
    if not file.startswith("-") or Path(file[1:]).is_file():
        assignments += Path(file.removeprefix("-")).read_text().splitlines()
    return dict(assignment.split("=", 1) for assignment in assignments)


def start(host: Host, name: str, listener: socket.socket | None = None) -> subprocess.Popen[bytes]:
    """Start a service unit, optionally by socket activation."""
    settings = unit(host, name)
    assert settings["Restart"] == "on-failure"
    assert int(settings["RestartSec"]) * 5 > 10  # systemd gives up after five starts in ten seconds
    if "StateDirectory" in settings:
        host.path(f"/var/lib/{settings['StateDirectory']}").mkdir(exist_ok=True)
    command = shlex.split(settings["ExecStart"])
    return host.start(
        command if listener is None else [*ACTIVATE, *command],
        environment(settings),
        settings.get("WorkingDirectory", "/"),
        stdin=listener,
        umask=int(settings["UMask"], 8),
    )


def issue_key(host: Host) -> str:
    """Run the command in the comments of `tessera.service`."""
    words = [relocated(host, word) for word in documented("systemd/tessera.service", "systemd-run")]
    settings = dict(setting.split("=", 1) for setting in values_of("-p", words))
    for name in ("DynamicUser", "StateDirectory", "StateDirectoryMode", "UMask"):
        assert settings[name] == unit(host, "tessera.service")[name]
    command = words[words.index(str(host.path("/opt/tessera/bin/tessera"))) :]
    return key_in(host.run(command, environment(settings), settings.get("WorkingDirectory", "/")))


def test_the_service_and_its_workers(host: Host) -> None:
    host.path("/opt/tessera/bin/tessera").symlink_to(TESSERA)
    host.path("/opt/pipeline/.venv/bin/tessera").symlink_to(TESSERA)
    host.write("/opt/pipeline/pipeline.py", PIPELINE)
    service = start(host, "tessera.service")
    host.until_healthy(URL)
    key = issue_key(host)
    finish_a_task(host, URL, key, "first")
    host.write("/etc/tessera-worker.env", f"TESSERA_STORE={URL}\nTESSERA_KEY={key}")
    workers = start(host, "tessera-worker.service")
    run_the_pipeline(host, URL, key)

    host.stop(workers)
    host.stop(service)
    service = start(host, "tessera.service")
    workers = start(host, "tessera-worker.service")  # as at boot: systemd does not wait for the port
    host.until_healthy(URL)
    host.until_healthy("http://127.0.0.1:9465")
    run_the_pipeline(host, URL, key)
    assert is_finished(URL, key, "first")

    host.stop(workers)
    host.stop(service)
    host.write("/etc/tessera.env", f"TESSERA_STORE={host.root}/other.db")
    start(host, "tessera.service")
    host.until_healthy(URL)
    finish_a_task(host, URL, issue_key(host), "first")


def test_the_wake_service_and_the_bridge(host: Host) -> None:
    log_in(host)
    host.env["XDG_RUNTIME_DIR"] = str(host.path("/run"))
    host.write("/home/.config/tessera/bridge.env", f"TESSERA_STORE={host.root}/store.db")
    host.write("/home/.config/tessera/wakes.toml", '[[rule]]\nname = "all"\nwake = "api"')
    inbox = host.write("inbox", "")
    settings = unit(host, "tessera-wake.socket")
    address = Path(settings["ListenStream"])
    address.parent.mkdir(int(settings["DirectoryMode"], 8), parents=True)
    with socket.socket(socket.AF_UNIX) as listener, tessera.open(f"{host.root}/store.db") as store:
        listener.bind(str(address))
        address.chmod(int(settings["SocketMode"], 8))
        listener.listen()
        store.define_queue("q")
        for task_id, end in (("first", host.stop), ("second", host.kill), ("third", host.stop)):
            service = start(host, "tessera-wake.service", listener)
            if task_id == "first":
                register(address, "file", path=str(inbox))
            bridge = start(host, "tessera-bridge.service")
            store.enqueue(queue="q", kind="k", brief={}, task_id=task_id)
            host.until(lambda task_id=task_id: f"Task {task_id}" in inbox.read_text())
            host.run(["tessera", *re.findall(r"wake ack [\w -]+", inbox.read_text())[-1].split()])
            store.submit(task_id, store.claim("q", "agent").fencing_token, None, task_id)
            end(bridge)
            end(service)


def test_the_launchd_job(host: Host) -> None:
    job = plistlib.loads((DEPLOY / "launchd/dev.tessera.wake.plist").read_bytes())
    env = {"HOME": str(host.path("/home")), "PATH": "/usr/bin:/bin:/usr/sbin:/sbin"}  # launchd's default
    assert not host.succeeds(job["ProgramArguments"], env)
    assert "tessera" in (host.path("/home") / "Library/Logs/tessera-wake.log").read_text()

    log_in(host)
    inbox = host.write("inbox", "")
    for text in ("first", "second"):
        service = host.start(job["ProgramArguments"], env, umask=job["Umask"])
        address = wake_socket(host)
        if text == "first":
            hook = ["sh", "-c", f'(echo "$PATH"; cat) >> {inbox}']
            register(address, "hook", command=hook)
        host.run(["tessera", "wake", "send", "api", "-m", text])
        host.until(lambda text=text: text in inbox.read_text())
        host.stop(service)
    assert "/opt/homebrew/bin" in inbox.read_text(), "the service must find Homebrew's tmux"
