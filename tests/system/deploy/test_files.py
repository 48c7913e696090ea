"""Properties of the files in `deploy/` that running them does not show."""

from __future__ import annotations

import re
import subprocess
from configparser import ConfigParser

import pytest
import yaml

from tessera.cli.workers.work import work
from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, STOP_SECONDS_MAX
from tessera.worker.worker import KILL_SECONDS
from tests.system.deploy import (
    test_cloudflare,
    test_compose,
    test_dockerfile,
    test_key_rotation,
    test_monitoring,
    test_units,
)
from tests.system.deploy.host import DEPLOY

pytestmark = pytest.mark.external


FILES_BY_TEST = {
    test_key_rotation.test_the_recipe_rotates_keys_under_a_running_task: ["rotate_key.py"],
    test_dockerfile.test_the_recipe_serves_every_client_and_keeps_its_data: ["Dockerfile"],
    test_compose.test_the_stack_serves_every_client_through_failures_and_a_restart: [
        "compose.yaml",
        "Caddyfile",
    ],
    test_units.test_the_service_and_its_workers: [
        "systemd/tessera.service",
        "systemd/tessera-worker.service",
    ],
    test_units.test_the_wake_service_and_the_bridge: [
        "systemd/tessera-wake.socket",
        "systemd/tessera-wake.service",
        "systemd/tessera-bridge.service",
    ],
    test_units.test_the_launchd_job: ["launchd/dev.tessera.wake.plist"],
    test_monitoring.test_panels_have_data_and_alerts_follow_the_service: [
        "prometheus/prometheus.yml",
        "prometheus/alerts.yml",
        "grafana/tessera.json",
    ],
    test_cloudflare.test_a_service_on_d1_behind_the_edge_survives_restarts: [
        "cloudflare/edge/worker.js",
        "cloudflare/edge/wrangler.jsonc",
        "cloudflare/database/worker.js",
        "cloudflare/database/wrangler.jsonc",
    ],
}


def test_every_file_has_a_test() -> None:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    shipped = subprocess.check_output(command, cwd=DEPLOY, text=True).splitlines()
    assert set(shipped) == {file for files in FILES_BY_TEST.values() for file in files}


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


def test_services_get_time_to_stop() -> None:
    unit = ConfigParser(interpolation=None, strict=False, delimiters="=")
    unit.read(DEPLOY / "systemd" / "tessera.service")
    container = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["x-node"]
    for seconds in (unit["Service"]["TimeoutStopSec"], container["stop_grace_period"].removesuffix("s")):
        assert int(seconds) > STOP_SECONDS_MAX + DATABASE_WAIT_SECONDS_MAX


def test_workers_get_time_to_stop() -> None:
    unit = ConfigParser(interpolation=None, strict=False, delimiters="=")
    unit.read(DEPLOY / "systemd" / "tessera-worker.service")
    container = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]["worker"]
    for command, seconds in (
        (unit["Service"]["ExecStart"].split(), unit["Service"]["TimeoutStopSec"]),
        (container["command"], container["stop_grace_period"].removesuffix("s")),
    ):
        assert int(seconds) > work.make_context("work", command[2:]).params["grace"] + KILL_SECONDS
