"""What a user does first with a new deployment."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import httpx

import tessera
from tessera.wake.client import Client
from tests.system.deploy.host import TESSERA, TIMEOUT_SECONDS, Host
from tests.wake.conftest import repositories

PIPELINE = """
import tessera

app = tessera.App(queue="docs")

@app.task
async def double(context, number: int) -> int:
    return await context.step("double", lambda: number * 2)
"""


def key_in(output: str) -> str:
    """Return the key that `tessera keys issue` printed."""
    return re.search(r"\b[a-z]+_[\w-]{32,}", output)[0]


def finish_a_task(host: Host, url: str, key: str, task_id: str) -> None:
    """Enqueue a task with the CLI, finish it with the client, and find its queue over MCP."""
    with tessera.Client(url, key=key) as client:
        client.define_queue("review")
        env = {"TESSERA_STORE": url, "TESSERA_KEY": key}
        host.run(["tessera", "enqueue", "review", "code", "{}", "--task-id", task_id], env)
        lease = client.claim("review", "me")
        client.submit(task_id, lease.fencing_token, "fine", idempotency_key=task_id)
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "queues", "arguments": {}}}
    headers = {"authorization": f"Bearer {key}", "accept": "application/json, text/event-stream"}
    reply = httpx.post(f"{url}/mcp", json=call, headers=headers, verify=False, timeout=TIMEOUT_SECONDS)
    assert "review" in reply.text


def is_finished(url: str, key: str, task_id: str) -> bool:
    """Return whether the store has the result of `finish_a_task`."""
    with tessera.Client(url, key=key) as client:
        return client.result(task_id, timeout=TIMEOUT_SECONDS) == "fine"


def run_the_pipeline(host: Host, url: str, key: str) -> None:
    """Enqueue a task of `PIPELINE`, and wait for a worker's result."""
    program = host.write("caller/pipeline.py", PIPELINE)
    command = ["python", "-c", "from pipeline import double; print(double.enqueue(21).result())"]
    assert host.run(command, {"TESSERA_STORE": url, "TESSERA_KEY": key}, program.parent) == "42\n"


def browse(url: str, key: str, task_id: str) -> None:
    """Open the board in Chromium, sign in, and open a task."""
    from tests.server.browser.conftest import chromium, sign_in, visit  # slow to import

    with chromium() as browser:
        page = browser.new_page(base_url=url)
        page.set_default_timeout(TIMEOUT_SECONDS * 1000)
        assert "review" in page.goto("/board").text()
        page.get_by_role("link", name="Sign in").first.click()
        sign_in(page, key)
        for _ in range(4):  # a load balancer must return to the session's node
            assert visit(page, f"/admin/tasks/{task_id}").ok
            assert "fine" in page.inner_text("main")


def log_in(host: Host) -> None:
    """Create a home directory with `tessera`, and a gita registry with the repository `api`."""
    host.env["HOME"] = str(host.path("/home"))
    host.path("/home/.local/bin/tessera").symlink_to(TESSERA)
    repositories(host.path("/home/.config"), "api")


def register(address: Path, kind: str, **target: Any) -> None:
    """Register an endpoint that receives the wakes for `api`."""
    client = Client(address, seconds=TIMEOUT_SECONDS)
    client.call("register", name="agent", repos=["api"], kind=kind, target=target)


def wake_socket(host: Host) -> Path:
    """Wait for a wake service that is starting, and return its socket."""
    host.until(lambda: any(host.path("/home").rglob("wake.sock")))
    host.until(lambda: host.succeeds(["tessera", "wake", "endpoints"]))
    return next(host.path("/home").rglob("wake.sock"))
