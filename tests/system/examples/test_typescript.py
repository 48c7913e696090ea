"""The TypeScript client: types generated from the OpenAPI document, and a worker run against a service."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tessera.service.openapi.document import document, text
from tests.service.running import HOST, RunningService, serving

ROOT = Path(__file__).parents[3]
SOURCE = ROOT / "examples" / "typescript"
MODULES = ROOT / ".venv" / "typescript" / "node_modules"
# Every marked line must be a type error. Otherwise the compiler rejects the file.
TYPE_ERRORS = """
import { connect } from "./client.js";
const client = connect("http://127.0.0.1", "key");
// @ts-expect-error no such path
await client.POST("/v1/tasks/clame", { body: { worker: "w" } });
// @ts-expect-error no such field
await client.POST("/v1/tasks/claim", { body: { worker: "w", colour: "red" } });
// @ts-expect-error missing required field
await client.POST("/v1/tasks/claim", { body: { queue: "q" } });
// @ts-expect-error wrong type
await client.POST("/v1/tasks/heartbeat", { body: { task_id: "t", fencing_token: "1" } });
// @ts-expect-error missing required header
await client.POST("/v1/tasks/submit", { body: { task_id: "t", fencing_token: 1 } });
// @ts-expect-error invalid enum value
await client.POST("/v1/tasks", { body: { queue: "q", kind: "k", brief: {}, effect_class: "write" } });
const { data } = await client.GET("/v1/tasks/{task_id}", { params: { path: { task_id: "t" } } });
// @ts-expect-error no such field in the response
data?.colour;
export const brief: { [name: string]: unknown } | undefined = data?.brief;
export const state: string | undefined = data?.state;
"""


def run_node(*command: str, cwd: Path, **env: str) -> subprocess.CompletedProcess[str]:
    """Run a Node.js program to completion."""
    argv = ["node", "--max-opt=1", *command]  # too short-lived for the optimizing compilers to pay off
    path = {"PATH": str(Path(shutil.which("node") or "node").parent)}
    return subprocess.run(
        argv, cwd=cwd, env={**path, **env}, capture_output=True, text=True, timeout=120, check=False
    )


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of the compiled example, with its generated types and the expected type errors."""
    assert MODULES.is_dir(), "run `make typescript`"
    directory = tmp_path_factory.mktemp("typescript")
    for name in ("client.ts", "worker.ts", "tsconfig.json", "package.json"):
        shutil.copy(SOURCE / name, directory)
    (directory / "node_modules").symlink_to(MODULES)
    (directory / "openapi.json").write_text(text())
    (directory / "wrong.ts").write_text(TYPE_ERRORS)
    generated = run_node(
        "node_modules/openapi-typescript/bin/cli.js", "openapi.json", "-o", "tessera.d.ts", cwd=directory
    )
    assert generated.returncode == 0, generated.stderr
    compiled = run_node("node_modules/typescript/bin/tsc", cwd=directory)
    assert compiled.returncode == 0, compiled.stdout
    return directory


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """A service for the example."""
    with serving(tmp_path_factory.mktemp("service")) as running:
        yield running


def test_every_operation_has_its_types(built: Path) -> None:
    """The generated types cover every operation, and invalid requests or response fields do not compile."""
    types = (built / "tessera.d.ts").read_text()
    operations: list[dict[str, Any]] = [
        operation for methods in document()["paths"].values() for operation in methods.values()
    ]
    assert [item["operationId"] for item in operations if f"    {item['operationId']}: {{" not in types] == []
    assert (built / "build" / "wrong.js").is_file()


def test_a_worker_claims_and_submits(service: RunningService, built: Path) -> None:
    """The worker processes its kinds of task, including a failing one, prints the receipts and exits."""
    queue = service.queue("words", max_attempts=1)
    good = service.enqueue(queue, brief={"text": "one two  three"})
    bad = service.enqueue(queue, brief={"text": 4})
    key = service.key(queues=[queue])
    store = {"TESSERA_STORE": f"http://{HOST}:{service.port}", "TESSERA_KEY": key}

    other = service.enqueue(queue, kind="other", priority=9)

    done = run_node("build/worker.js", queue, "ts", "k", cwd=built, **store)

    assert done.returncode == 0, done.stderr
    receipts = [line.split() for line in done.stdout.splitlines()]
    assert [fields[:2] for fields in receipts] == [[good, "done"], [bad, "dead"]]
    (result,) = service.get(f"/v1/tasks/{good}/results").json["results"]
    assert (result["output"], result["worker"], result["sha256"]) == ({"words": 3}, "ts", receipts[0][2])
    assert service.get(f"/v1/tasks/{other}").json["state"] == "ready"
    assert "no text" in service.get(f"/v1/tasks/{bad}").json["last_error"]


def test_an_api_error_is_thrown(service: RunningService, built: Path) -> None:
    """An API error stops the worker with its code and detail, and the output never contains the key."""
    key = service.key(queues=["elsewhere"])
    service.queue("mine")
    store = {"TESSERA_STORE": f"http://{HOST}:{service.port}", "TESSERA_KEY": key}

    refused = run_node("build/worker.js", "mine", cwd=built, **store)

    assert refused.returncode == 1
    assert "TesseraError: forbidden: " in refused.stderr
    assert key not in refused.stdout + refused.stderr
