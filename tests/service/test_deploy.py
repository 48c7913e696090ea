"""The deployment files under deploy/."""

from __future__ import annotations

import plistlib
import re
import subprocess
import sys
from collections.abc import Iterator
from configparser import ConfigParser
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import yaml

from tessera.cli.workers.work import work
from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, STOP_SECONDS_MAX
from tessera.worker.shutdown import KILL_SECONDS
from tests.support.waiting import until

DEPLOY = Path(__file__).parents[2] / "deploy"


def test_store_metrics_are_not_summed_across_nodes() -> None:
    """The dashboard and alerts take the maximum of store metrics, which every node reports."""
    board = (DEPLOY / "grafana" / "tessera.json").read_text()
    expressions = re.findall(r'"expr": "(.*)",?$', board, re.MULTILINE)
    rules = (DEPLOY / "prometheus" / "alerts.yml").read_text()
    expressions += re.findall(r"expr: (?:>-\n)?((?:.|\n)*?)\n +(?:for|labels):", rules)
    store_metric = re.compile(r"tessera_(?:tasks|oldest_ready|late|expired|overdue|queue_paused|reaped)")
    store_expressions = [expression for expression in expressions if store_metric.search(expression)]
    assert len(store_expressions) > 15
    for item in store_expressions:
        found = store_metric.findall(item)
        greatest = re.findall(r"max(?: by \([a-z, ]+\) )?\((?:\w+\()?tessera_", item)
        assert len(greatest) == len(found), item


def test_only_one_compose_service_builds_the_image() -> None:
    """Only one Compose service builds the image, because concurrent builds of one tag conflict."""
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    ours = [service for service in services.values() if service["image"] == "tessera"]

    assert [("build" in service, service.get("pull_policy")) for service in ours] == [
        (True, None),
        (False, "never"),
        (False, "never"),
    ]


def test_the_systemd_unit_restarts_the_service(tmp_path: Path) -> None:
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


def test_workers_get_time_to_stop() -> None:
    unit = ConfigParser(interpolation=None, strict=False, delimiters="=")
    unit.read(DEPLOY / "systemd" / "tessera-worker.service")
    container = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]["worker"]
    for command, seconds in (
        (unit["Service"]["ExecStart"].split(), unit["Service"]["TimeoutStopSec"]),
        (container["command"], container["stop_grace_period"].removesuffix("s")),
    ):
        assert int(seconds) > work.make_context("work", command[2:]).params["grace"] + KILL_SECONDS


@pytest.fixture
def home() -> Iterator[Path]:
    """Provide a home directory whose path is short enough for the wake service's socket."""
    with TemporaryDirectory(prefix="h") as directory:
        yield Path(directory)


def test_the_launchd_job_starts_the_wake_service_and_logs_failures(home: Path) -> None:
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
            command = [program, "wake", "endpoints"]
            until(lambda: any(path.is_socket() for path in home.rglob("*")))
            until(lambda: subprocess.run(command, env=env, capture_output=True, check=False).returncode == 0)
        finally:
            service.terminate()
