"""The real SDKs behave the same with steps, without steps, and after a replay in a new process."""

import os
import subprocess
import sys
import threading
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.frameworks.sdk_server import STATUSES, Server
from tests.frameworks.sdk_worker import KEY, LITELLM_MODELS, app, converse

# The first test compiles and imports four SDKs, while the other tests take most of the CPU.
pytestmark = pytest.mark.timeout(1_800)
CLIENTS = list(product(["chat", "responses", "anthropic", "gemini", *LITELLM_MODELS], ["sync", "async"]))
SUCCESSES = ["plain", "structured", "tools", "unknown"]


def work(path, handles):
    environment = {
        name: os.environ[name] for name in ("PATH", "PYTHONPATH", "XDG_STATE_HOME") if name in os.environ
    }
    environment |= {"LITELLM_LOCAL_MODEL_COST_MAP": "True", "LITELLM_LOCAL_ANTHROPIC_BETA_HEADERS": "True"}
    command = [
        sys.executable,
        Path(__file__).with_name("sdk_worker.py"),
        path,
        *(each.task_id for each in handles.values()),
    ]
    worker = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert worker.returncode == 0, worker.stderr
    assert "outside request" not in worker.stderr


@pytest.fixture(scope="module")
def finished(tmp_path_factory):
    """Run every conversation up to its approval in one worker, and to its end in another."""
    path = tmp_path_factory.mktemp("sdks") / "store.db"
    with Server() as server, app.using(path) as store:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            handles = {
                (sdk, mode, scenario): converse.enqueue(
                    sdk, f"{server.url}/{sdk}-{mode}/{scenario}", mode == "async"
                )
                for (sdk, mode), scenario in product(CLIENTS, [*SUCCESSES, *STATUSES])
            }
            work(path, handles)
            for handle in handles.values():
                if handle.state() == "waiting":
                    store.resume(handle.task_id, True)
            work(path, handles)
        finally:
            server.shutdown()
        yield SimpleNamespace(store=store, handles=handles, requests=server.requests)


@pytest.mark.parametrize("scenario", SUCCESSES)
@pytest.mark.parametrize(("sdk", "mode"), CLIENTS)
def test_a_response(finished, sdk, mode, scenario):
    handle = finished.handles[sdk, mode, scenario]
    replayed, original = handle.result(0)
    _, without_steps, with_steps, after_replay = finished.requests[f"{sdk}-{mode}", scenario]
    (step,) = [step for step in finished.store.steps(handle.task_id).steps if step.name == "ask"]

    assert replayed == original
    assert without_steps == with_steps == after_replay
    assert (step.input_tokens, step.output_tokens, bool(step.model)) == (11, 7, True)
    if sdk == "litellm":
        assert step.cost_usd == pytest.approx(original["cost"], abs=1e-6)
    if scenario == "structured" and sdk not in LITELLM_MODELS:
        assert "born=datetime.date(2000, 1, 2)" in replayed["text"]


@pytest.mark.parametrize("scenario", STATUSES)
@pytest.mark.parametrize(("sdk", "mode"), CLIENTS)
def test_an_error(finished, sdk, mode, scenario):
    replayed, original = finished.handles[sdk, mode, scenario].result(0)

    assert replayed == original
    assert len(finished.requests[f"{sdk}-{mode}", scenario]) == 1
    assert original["is_rate_limit"] == (scenario == "limited")
    if scenario == "limited":
        assert (original["class_pauses"], original["retry_after"]) == (True, 17)
    elif scenario == "no_quota" or sdk == "gemini":
        assert not original["class_pauses"]


def test_no_key_is_stored(finished):
    for handle in finished.handles.values():
        steps = finished.store.steps(handle.task_id).steps
        assert KEY not in repr(steps)
        assert not any(step.blobs for step in steps)
