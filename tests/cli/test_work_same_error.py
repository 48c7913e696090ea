"""`tessera work` recognizes the same error despite its request ids."""

from __future__ import annotations

import sys

AGENT = """
import json, sys, uuid
error = f"API Error: 401 {'x ' * 70}(request {uuid.uuid4()}) {uuid.uuid4()}"
usage = {"input_tokens": 0, "output_tokens": 0}
report = dict(type="result", session_id=str(uuid.uuid4()), total_cost_usd=0, usage=usage)
print(json.dumps({**report, "is_error": True, "result": error}))
sys.exit(1)
"""


def test_an_agent_that_reaches_no_model_stops_the_worker(cli, store, enqueue) -> None:
    """If each new id reset the count, the worker would release and claim the tasks forever."""
    task_id = enqueue()
    enqueue()
    enqueue()

    stderr = cli("work", "q", "--worker", "w", "--drain", "--", sys.executable, "-c", AGENT, code=1).stderr

    assert "stopped after 3 failures for the same reason: the agent could not reach a model" in stderr
    assert store.task(task_id).failures == 0
