"""Real agent programs send their requests to the configured model, and reject one that they do not have."""

from __future__ import annotations

import os

import pytest

import tessera
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.model_names import MODELS, SECOND_OPENCODE_MODEL
from tests.system.agents.scripts import say

IS_LONG = os.environ.get("TESSERA_LONG") == "1"


@pytest.mark.parametrize("program", MODELS if IS_LONG else ["codex"])  # test_sandbox.py covers the others
def test_requests_name_the_configured_model(home: Home, model: Model, program: str) -> None:
    """The checkpoint and the job record the model of the request, even if the setting is an alias."""
    setting, requested = MODELS[program]
    work = ("tessera", "work", program, "--worker", "w", "--agent", program, "--once", "--model")
    identity = ("-c", "user.name=Ann", "-c", "user.email=ann@example.org")
    home.run("git", *identity, "commit", "--allow-empty", "-m", "Start")
    model.script = say("Finished.\nDONE")
    before = len(model.turns)
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue(program)
        store.enqueue(queue=program, kind="code", brief={"do": "Reply"}, task_id=program)
        if IS_LONG:
            error = home.run("sh", "-c", '"$@" 2>&1', "sh", *work, "nonesuch", code=1)
            assert f"{program} refused to use the model 'nonesuch'" in error
            assert "Set `model` to one of: " in error
        home.run(*work, setting, OPENCODE_CONFIG_CONTENT=SECOND_OPENCODE_MODEL)

        assert [result.output["answer"] for result in store.results(program)] == ["Finished."]
        (name,) = {request.document["model"] for request in model.turns[before:]}
        assert name.startswith(requested)
        recorded = {
            store.code_change(program).rounds[-1].agent["model"],
            *(job.model for job in store.jobs(program).jobs),
        }
        assert recorded == {f"scripted/{name}" if program == "opencode" else name}
