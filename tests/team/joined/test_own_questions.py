"""An agent on a store file has no key, and still cannot answer its own question."""

import pytest

from tests.mcp.agent import FORMS, LEASE, Agent


@pytest.mark.parametrize("form", FORMS)
def test_only_another_connection_resumes(harness, store, form):
    harness.leased(task_id="t")
    first = Agent(store, form)
    second = Agent(store, form)
    first("park", **LEASE, reason="Which licence? " * 100)

    assert first("resume", task_id="t", input="MIT")["code"] == "forbidden"
    assert second("resume", task_id="t", input="MIT")["state"] == "ready"
    second("park", task_id="t", fencing_token=harness.claim().fencing_token, reason="Which year?")
    assert first("resume", task_id="t", input=2026)["state"] == "ready"


@pytest.mark.parametrize(("tool", "field"), [("ask", "question"), ("park", "reason")])
def test_only_another_connection_answers(harness, store, tool, field):
    harness.leased(task_id="t")
    agent = Agent(store)
    agent(tool, **LEASE, **{field: " Which licence?\n" * 100})
    answer = {"question_id": store.questions().questions[0].question_id, "answer": "MIT"}

    assert agent("answer", **answer)["code"] == "forbidden"
    assert Agent(store)("answer", **answer) == "Answered."
