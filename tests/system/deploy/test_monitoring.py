"""The scrape configuration, the alert rules and the dashboard's queries, on a real Prometheus."""

from __future__ import annotations

import json
import re
from typing import Any

import httpx
import pytest
import yaml

import tessera
from tests.system.deploy.first_use import log_in, register, wake_socket
from tests.system.deploy.host import DEPLOY, TIMEOUT_SECONDS, Host, status_of

pytestmark = pytest.mark.external


ADDRESS = "127.0.0.1:9090"
FILES = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]  # Debian has other defaults
CONFIG = (DEPLOY / "prometheus/prometheus.yml").read_text()
RULES = (DEPLOY / "prometheus/alerts.yml").read_text()
DASHBOARD = json.loads((DEPLOY / "grafana/tessera.json").read_text())
QUERIES = [target["expr"] for panel in DASHBOARD["panels"] for target in panel.get("targets", [])]


def api(path: str, **params: str) -> Any:
    reply = httpx.get(f"http://{ADDRESS}/api/v1/{path}", params=params, verify=False, timeout=TIMEOUT_SECONDS)
    assert reply.is_success, (params, reply.text)
    return reply.json()["data"]


def query(expression: str) -> list[Any]:
    """Evaluate an expression with the values that the dashboard's variables have by default."""
    return api("query", query=expression.replace("$job", "tessera").replace("$queue", ".*"))["result"]


def alerts() -> set[str]:
    """Return the names of the pending and firing alerts."""
    return {alert["labels"]["alertname"] for alert in api("alerts")["alerts"]}


def test_panels_have_data_and_alerts_follow_the_service(host: Host) -> None:
    config = yaml.safe_load(CONFIG)
    config["global"] = {"evaluation_interval": "500ms"}
    config["scrape_configs"][0]["scrape_interval"] = "1s"
    host.write("prometheus.yml", yaml.safe_dump(config))
    host.write("alerts.yml", RULES)
    host.start(["prometheus", f"--web.listen-address={ADDRESS}", *FILES], cwd=host.root)
    env = dict(re.findall(r"(TESSERA_\w+)=(\w+)", CONFIG))
    log_in(host)
    host.start(["tessera", "wake", "serve"])
    register(wake_socket(host), "file", path=str(host.path("inbox")))
    host.run(["tessera", "wake", "send", "api", "-m", "hello"])
    with tessera.open(f"{host.root}/tessera.db") as store:
        key = store.issue_key(scopes=["admin"]).key
    service = host.start(["tessera", "serve"], env, host.root)
    host.until_healthy("http://127.0.0.1:8787")
    host.until(lambda: status_of(f"http://{ADDRESS}/-/ready") == 200)

    with tessera.Client("http://127.0.0.1:8787", key=key) as client:
        client.define_queue("q", max_attempts=1)
        task_id = client.enqueue(queue="q", kind="k", brief={})
        for expression in QUERIES:
            host.until(lambda expression=expression: query(expression.removesuffix(" > 0")), expression)
        client.submit(task_id, client.claim("q", "w").fencing_token, None, "once", ok=False, error="no")
    for variable in DASHBOARD["templating"]["list"][1:]:
        selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]["query"]).groups()
        assert api(f"label/{label}/values", **{"match[]": selector.replace("$job", "tessera")})
    host.until(lambda: "TesseraDeadLetters" in alerts())

    down = {"TesseraDown", "TesseraNodeDown"}
    host.stop(service)
    host.until(lambda: down <= alerts())
    host.start(["tessera", "serve"], env, host.root)
    host.until(lambda: not down & alerts())
    assert {rule["health"] for group in api("rules")["groups"] for rule in group["rules"]} == {"ok"}
