"""The Compose file's services as processes, with the real Compose parser, PostgreSQL and Caddy."""

from __future__ import annotations

import json
import shlex
import subprocess
from typing import Any

import pytest

from tessera.testing.postgres import programs
from tests.system.deploy.first_use import (
    PIPELINE,
    browse,
    finish_a_task,
    is_finished,
    key_in,
    run_the_pipeline,
)
from tests.system.deploy.host import DEPLOY, Host, documented, status_of
from tests.system.deploy.image import IMAGE

pytestmark = pytest.mark.external


PORTS = {"node-1": "8001", "node-2": "8002"}  # the processes share one address, and the proxy has 8787
CONFIG = ["docker-compose", "-f", DEPLOY / "compose.yaml", "--profile", "worker", "config", "--format=json"]


class Stack:
    """Starts each service as its image would, and waits for its health check."""

    def __init__(self, host: Host, env: dict[str, str]) -> None:
        self.host = host
        self.services = json.loads(host.run(CONFIG, env))["services"]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def up(self, *names: str) -> None:
        images = {"postgres": self._postgres, "tessera": self._tessera, "caddy": self._caddy}
        for name in names:
            service = self.services[name]
            self.processes[name] = images[service["image"].partition(":")[0]](name, service)
            self.host.until(lambda name=name: self._is_healthy(name))

    def _is_healthy(self, name: str) -> bool:
        command = self.services[name]["healthcheck"]["test"][1:]
        if command[0] == "wget":  # only Caddy's image is sure to have it
            return status_of(command[-1]) == 200
        return self.host.succeeds([word.replace("8787", PORTS.get(name, "8787")) for word in command])

    def _postgres(self, name: str, service: Any) -> subprocess.Popen[bytes]:
        data = self.host.path(name)
        env = service["environment"] | {"PGDATA": str(data)}
        if not data.exists():
            password = self.host.write("password", env["POSTGRES_PASSWORD"])
            login = ["--username", env["POSTGRES_USER"], "--pwfile", password, "--auth", "scram-sha-256"]
            self.host.run(["initdb", "--no-sync", *login, *shlex.split(env["POSTGRES_INITDB_ARGS"])], env)
            create = 'echo "create database $POSTGRES_DB" | postgres --single postgres'
            self.host.run(["sh", "-c", create], env)
        return self.host.start([*service["command"], "-c", "unix_socket_directories="], env)

    def _tessera(self, name: str, service: Any) -> subprocess.Popen[bytes]:
        mounts = {volume["target"]: volume["source"] for volume in service.get("volumes", [])}
        env = service["environment"] | {"TESSERA_PORT": PORTS.get(name, "")}
        command = service.get("command") or json.loads(IMAGE["CMD"])
        return self.host.start(command, env, mounts.get(service.get("working_dir"), "/"))

    def _caddy(self, name: str, service: Any) -> subprocess.Popen[bytes]:
        mounts = {volume["target"]: volume["source"] for volume in service["volumes"]}
        env = service["environment"] | {"HOME": str(self.host.path(name))}
        for node, port in PORTS.items():
            env["TESSERA_NODES"] = env["TESSERA_NODES"].replace(f"{node}:8787", f"{node}:{port}")
        return self.host.start(["caddy", "run", "--config", mounts["/etc/caddy/Caddyfile"]], env)


def test_the_stack_serves_every_client_through_failures_and_a_restart(host: Host) -> None:
    host.env["PATH"] = f"{programs()}:{host.env['PATH']}"
    host.env["DOCKER_HOST"] = f"unix://{host.root}/no-engine"
    assert not host.succeeds(CONFIG), "the secrets must have no defaults"
    exported = [word.partition("=")[0] for word in documented("compose.yaml", "export") if "=" in word]
    env = {name: f"{name}-value" for name in exported}
    env["APP_DIR"] = str(host.write("app/pipeline.py", PIPELINE).parent)
    stack = Stack(host, env)
    order = ["postgres", "node-1", "node-2", "worker", "proxy"]
    assert set(order) == stack.services.keys()
    (port,) = [port for service in stack.services.values() for port in service.get("ports", [])]
    assert port["host_ip"] == "127.0.0.1"
    url = f"http://localhost:{port['target']}"

    stack.up(*order)
    words = documented("compose.yaml", "docker compose .* exec")
    node, *issue = words[words.index("exec") + 1 :]
    key = key_in(host.run(issue, stack.services[node]["environment"]))
    curl = [word.replace("$KEY", key) for word in documented("compose.yaml", "curl")]
    assert json.loads(host.run([*curl, "--retry", "10", "--fail"]))["db_ok"]
    finish_a_task(host, url, key, "first")
    run_the_pipeline(host, url, key)
    browse(url, key, "first")

    for node, port in PORTS.items():
        assert status_of(f"http://{node}:{port}/board") == 403
        host.kill(stack.processes[node])
        finish_a_task(host, url, key, f"without-{node}")
        stack.up(node)

    for name in reversed(order):
        host.stop(stack.processes[name])
    stack.up(*order)
    assert is_finished(url, key, "first")
    run_the_pipeline(host, url, key)
