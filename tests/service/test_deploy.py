"""The deployment files under deploy/."""

from __future__ import annotations

import plistlib
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from configparser import ConfigParser
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import yaml

from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, STOP_SECONDS_MAX

DEPLOY = Path(__file__).parents[2] / "deploy"


def test_what_every_node_tells_alike_is_not_added_up() -> None:
    """The dashboard and alerts take the maximum of store metrics, which every node reports."""
    board = (DEPLOY / "grafana" / "tessera.json").read_text()
    asked = re.findall(r'"expr": "(.*)",?$', board, re.MULTILINE)
    rules = (DEPLOY / "prometheus" / "alerts.yml").read_text()
    asked += re.findall(r"expr: (?:>-\n)?((?:.|\n)*?)\n +(?:for|labels):", rules)
    alike = re.compile(r"tessera_(?:tasks|oldest_ready|late|expired|overdue|queue_paused|reaped)")
    of_the_store = [one for one in asked if alike.search(one)]
    assert len(of_the_store) > 15
    for one in of_the_store:
        found = alike.findall(one)
        greatest = re.findall(r"max(?: by \([a-z, ]+\) )?\((?:\w+\()?tessera_", one)
        assert len(greatest) == len(found), one


def test_one_service_of_the_compose_file_builds_the_image() -> None:
    """Only one Compose service builds the image, because concurrent builds of one tag conflict."""
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    ours = [service for service in services.values() if service["image"] == "tessera"]

    assert [("build" in service, service.get("pull_policy")) for service in ours] == [
        (True, None),
        (False, "never"),
    ]


def test_the_unit_of_the_service_starts_it_again(tmp_path: Path) -> None:
    """The systemd unit runs the service, gives it time to stop, and restarts it without ever giving up."""
    unit = ConfigParser(interpolation=None, strict=False, delimiters="=")
    unit.read(DEPLOY / "systemd" / "tessera.service")
    service = unit["Service"]
    program, *arguments = service["ExecStart"].split()
    name, _, store = service["Environment"].partition("=")
    env = {name: store.replace("%S", str(tmp_path)), "TESSERA_PORT": "0"}
    (tmp_path / service["StateDirectory"]).mkdir()
    command = [Path(sys.executable).with_name(Path(program).name), *arguments]
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as running:
        assert running.stdout is not None
        assert running.stdout.readline().startswith("http://127.0.0.1:")
        running.terminate()
    assert running.returncode == 0
    assert (tmp_path / "tessera" / "tessera.db").exists()
    assert service["Restart"] == "on-failure"
    assert int(service["RestartSec"]) * 5 > 10  # systemd gives up after five starts in ten seconds
    assert int(service["TimeoutStopSec"]) > STOP_SECONDS_MAX + DATABASE_WAIT_SECONDS_MAX


@pytest.fixture
def home() -> Iterator[Path]:
    """Provide a home directory whose path is short enough for the wake service's socket."""
    with TemporaryDirectory(prefix="h") as folder:
        yield Path(folder)


def test_the_launchd_job_starts_the_wake_service_and_logs_why_it_cannot(home: Path) -> None:
    """The launchd job uses an absolute path, and failures appear in its log."""
    job = plistlib.loads((DEPLOY / "launchd" / "dev.tessera.wake.plist").read_bytes())
    env = {"HOME": str(home), "PATH": "/usr/bin:/bin:/usr/sbin:/sbin"}
    assert subprocess.run(job["ProgramArguments"], env=env, check=False).returncode == 127
    assert "tessera" in (home / "Library" / "Logs" / "tessera-wake.log").read_text()

    program = home / ".local" / "bin" / "tessera"
    program.parent.mkdir(parents=True)
    program.symlink_to(Path(sys.executable).with_name("tessera"))
    with subprocess.Popen(job["ProgramArguments"], env=env) as service:
        try:
            asked = [program, "wake", "endpoints"]
            until = time.monotonic() + 30
            while subprocess.run(asked, env=env, capture_output=True, check=False).returncode:
                assert time.monotonic() < until, "the service does not answer"
                time.sleep(0.2)
        finally:
            service.terminate()
