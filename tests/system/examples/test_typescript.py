"""The TypeScript client and worker against a real service, and types generated from the OpenAPI document."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

import tessera
from tessera.server.openapi.document import document, text
from tests.server.running import HOST, RunningService, serving
from tests.support.waiting import until
from tests.system.pages.terminal import follow

ROOT = Path(__file__).parents[3]
SOURCE = ROOT / "examples" / "typescript"
MODULES = ROOT / ".venv" / "typescript" / "node_modules"
NODE = ["node", "--max-opt=1"]  # too short-lived for the optimizing compilers to pay off
# Every marked line must be a type error. Otherwise the compiler rejects the file.
TYPE_ERRORS = """
import createClient from "openapi-fetch";
import type { paths } from "./api.js";
const client = createClient<paths>();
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
PRELUDE = """
import assert from "node:assert/strict";
import { once } from "node:events";
import { Tessera } from "./tessera.mts";
const tessera = new Tessera(), stop = new AbortController(), queue = process.env.QUEUE, realFetch = fetch;
const enqueue = (fields) => tessera.enqueue({ queue, kind: "k", brief: {}, ...fields });
const work = (handler, options) => tessera.work(queue, handler, { signal: stop.signal, ...options });
const api = async (path, body) => (await realFetch(`${process.env.TESSERA_STORE}/v1/${path}`, {
  method: body ? "POST" : "GET",
  body: JSON.stringify(body),
  headers: { authorization: `Bearer ${process.env.TESSERA_KEY}`, "content-type": "application/json" },
})).json();
const status = (id) => api(`tasks/${id}`).then((task) => [task.state, task.attempts, task.failures]);
const afterResponse = (hook) => globalThis.fetch = async (url, request) => {
  const response = await realFetch(url, request);
  return await hook(url.split("/v1/")[1], request) ?? response;
};
"""
# One task, which runs until standard input is closed.
LONG_JOB = """
const id = await enqueue({ task_id: "long" });
const working = work(async () => {
  console.log("started");
  await once(process.stdin.resume(), "end");
  console.log("finished");
  return 42;
});
assert.equal(await tessera.result(id), 42);
stop.abort();
await working;
"""
# A lease that is renewed at every heartbeat, and outlasts a long pause.
RENEWING = {"heartbeat_seconds": 3, "miss_limit": 10, "lease_seconds": 40}


@contextmanager
def started(service: RunningService, queue: str, script: str) -> Iterator[subprocess.Popen[str]]:
    """Start a script that uses the example. It must succeed, and exit by itself after the block."""
    env = {"TESSERA_STORE": f"http://{HOST}:{service.port}", "TESSERA_KEY": service.admin, "QUEUE": queue}
    with subprocess.Popen(
        [*NODE, "--input-type=module", "--eval", PRELUDE + script],
        cwd=SOURCE,
        env={"PATH": os.environ["PATH"], **env},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
            process.wait(120)
        finally:
            process.kill()
        errors = process.stderr.read()
        assert process.returncode == 0, errors
        assert service.admin not in errors


def run(service: RunningService, queue: str, script: str) -> None:
    with started(service, queue, script):
        pass


def wait_until_past(timestamp: str) -> None:
    until(lambda: datetime.now(UTC) > datetime.fromisoformat(timestamp))


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    with serving(tmp_path_factory.mktemp("service")) as running:
        yield running


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A directory with only the example and the programs in its README."""
    project = tmp_path / "project"
    project.mkdir()
    shutil.copy(SOURCE / "tessera.mts", project)
    for name, code in re.findall(r"```ts\n// (\S+)\n(.*?)```", (SOURCE / "README.md").read_text(), re.DOTALL):
        (project / name).write_text(code)
    return project


def test_the_readme_can_be_pasted(project: Path) -> None:
    [(_, printed)] = follow(SOURCE / "README.md", project.parent)

    assert "{ words: 3 }" in printed


def test_the_example_and_the_generated_types_compile(project: Path) -> None:
    """The generated types cover every operation, and invalid requests or response fields do not compile."""
    assert MODULES.is_dir(), "run `make typescript`"
    (project / "node_modules").symlink_to(MODULES)
    (project / "openapi.json").write_text(text())
    (project / "wrong.mts").write_text(TYPE_ERRORS)
    for command in (
        "openapi-typescript/bin/cli.js openapi.json -o api.d.ts",
        "typescript/bin/tsc --noEmit --strict --noUncheckedIndexedAccess --exactOptionalPropertyTypes"
        " --skipLibCheck --target es2022 --module nodenext --rewriteRelativeImportExtensions"
        " worker.mts count.mts wrong.mts",
    ):
        subprocess.run([*NODE, *f"node_modules/{command}".split()], cwd=project, check=True)

    types = (project / "api.d.ts").read_text()
    names = [each["operationId"] for methods in document()["paths"].values() for each in methods.values()]
    assert [name for name in names if f"    {name}: {{" not in types] == []


def test_a_job_outlasts_the_hard_cap_and_a_restart(tmp_path: Path) -> None:
    """The job ends while the service is down. It runs once, and the waiting client gets its result."""
    with serving(tmp_path) as first:
        queue = first.queue("q", heartbeat_seconds=3, miss_limit=4, lease_seconds=12)
        with started(first, queue, LONG_JOB) as node:
            assert node.stdout.readline() == "started\n"
            hard_cap = first.get("/v1/tasks/long").json["expires_at"]
            first.queue(queue, heartbeat_seconds=60, lease_seconds=600)  # later leases allow a slow restart
            wait_until_past(hard_cap)
            first.stop(signal.SIGKILL)
            node.stdin.close()
            assert node.stdout.readline() == "finished\n"

            with serving(tmp_path, port=first.port) as second:
                node.wait(120)
                task = second.get("/v1/tasks/long").json

    assert (task["state"], task["attempts"], task["failures"]) == ("done", 1, 0)
    assert task["fencing_token"] > 1


@pytest.mark.parametrize("cap", [600, 2], ids=["missed heartbeats", "hard cap"])
def test_a_lease_that_expires_in_an_outage_is_reclaimed(tmp_path: Path, cap: int) -> None:
    with serving(tmp_path) as first:
        queue = first.queue("q", heartbeat_seconds=1, miss_limit=2, lease_seconds=cap, max_attempts=20)
        with started(first, queue, LONG_JOB) as node:
            assert node.stdout.readline() == "started\n"
            first.stop()
            with tessera.open(str(first.store)) as store:
                if expires_at := store.task("long").expires_at:
                    wait_until_past(expires_at)

            with serving(tmp_path, port=first.port):
                node.stdin.close()
                node.wait(120)
            assert node.stdout.read() == "finished\n"


def test_lost_responses_duplicate_nothing(service: RunningService) -> None:
    """Each route's first response is lost, and the handler returns while a renewal is unconfirmed."""
    script = """
    const seen = new Set(), renewed = Promise.withResolvers();
    afterResponse((path) => {
      if (seen.has(path)) return;
      seen.add(path);
      if (path === "tasks/heartbeat") renewed.resolve(42);
      return new Response("Bad gateway", { status: 502 });
    });
    const id = await enqueue(), working = work(() => renewed.promise);
    assert.equal(await tessera.result(id), 42);
    stop.abort();
    await working;
    assert.deepEqual(await status(id), ["done", 1, 0]);
    assert.deepEqual((await api(`tasks/${id}/results`)).results.map((each) => each.fencing_token), [2]);
    assert.equal((await api(`tasks?queue=${queue}`)).tasks.length, 1);
    """
    run(service, service.queue("lossy", **RENEWING), script)


def test_failures_are_retried_and_reported(service: RunningService) -> None:
    script = """
    const cases = [
      [() => { throw new Error("\\u{1F600}".repeat(9000)); }, /is dead: Error: \\u{1F600}/u],
      [() => Promise.reject({ status: 418 }), /status: 418/],
      [() => 1n, /BigInt/],
      [() => "x".repeat(2 << 20), /invalid_request: .*output/],
      [() => "x".repeat(5 << 20), /larger than 4 MiB/],
      [() => new Promise(() => {}), /timed out/],
    ];
    const otherKind = await enqueue({ kind: "other" });
    const working = work((task) => cases[task.brief.index][0](), { kinds: ["k"], timeoutSeconds: 0.1 });
    let id;
    for (const [index, [, message]] of cases.entries()) {
      id = await enqueue({ brief: { index } });
      await assert.rejects(tessera.result(id), { code: "task_failed", message });
      assert.deepEqual(await status(id), ["dead", 2, 2]);
    }
    cases.at(-1)[0] = () => {};
    await api("tasks/requeue", { task_id: id });
    assert.equal(await tessera.result(id), null);
    await assert.rejects(tessera.result(otherKind, AbortSignal.timeout(50)), { name: "TimeoutError" });
    stop.abort();
    await working;
    """
    run(service, service.queue("failing", max_attempts=2, backoff_base_seconds=0), script)


def test_a_cancellation_aborts_the_handler(service: RunningService) -> None:
    script = """
    const id = await enqueue();
    await work(async (task, signal) => {
      await Promise.all([once(signal, "abort"), api("tasks/cancel", { task_id: id, reason: "obsolete" })]);
      stop.abort();
    });
    await assert.rejects(tessera.result(id), /is cancelled: obsolete/);
    """
    run(service, service.queue("cancelled", **RENEWING), script)


def test_a_stop_finishes_running_tasks_and_claims_no_more(service: RunningService) -> None:
    script = """
    const ids = [await enqueue(), await enqueue(), await enqueue({ priority: -1 })];
    let running = 0;
    const handler = () => ++running === 2 ? stop.abort() : once(stop.signal, "abort");
    await work(handler, { concurrency: 2, graceSeconds: Infinity });
    assert.deepEqual(await Promise.all(ids.map(status)), [["done", 1, 0], ["done", 1, 0], ["ready", 0, 0]]);
    """
    run(service, service.queue("stopping"), script)


@pytest.mark.parametrize("operation", ["claim", "heartbeat"])
def test_a_stop_during_a_request_releases_the_task(service: RunningService, operation: str) -> None:
    script = """
    afterResponse(async (path, { signal }) => {
      if (path !== `tasks/${queue}` || stop.signal.aborted) return;
      await Promise.all([once(signal, "abort"), stop.abort()]);
      throw signal.reason;
    });
    const id = await enqueue();
    await work(() => new Promise(() => {}), { graceSeconds: 0 });
    assert.deepEqual(await status(id), ["ready", 1, 0]);
    """
    run(service, service.queue(operation, **RENEWING), script)


def test_a_worker_stops_during_an_outage(service: RunningService) -> None:
    script = """
    await enqueue();
    await work(() => {
      globalThis.fetch = () => Promise.reject(new TypeError("fetch failed"));
      stop.abort();
    }, { concurrency: 2, graceSeconds: 0 });
    """
    run(service, service.queue("outage"), script)


def test_configuration_errors_are_thrown(service: RunningService) -> None:
    script = """
    await assert.rejects(work(() => {}, { concurrency: 3 }), { code: "not_found" });
    await assert.rejects(work(() => {}, { concurrency: 0 }), RangeError);
    await assert.rejects(new Tessera(undefined, "wrong").result("t"), { code: "unauthorized" });
    assert.throws(() => new Tessera("tessera.db"), /Set TESSERA_STORE/);
    assert.throws(() => new Tessera(undefined, "two\\nlines"), /Set TESSERA_KEY/);
    """
    run(service, "missing", script)
