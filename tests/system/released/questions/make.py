"""Create the archive, with a checkout of the release and the `scenario.py` of the archive's commit:

    PYTHONPATH=CHECKOUT/src python -m tests.system.released.questions.make

It has a store, its export, and the requests with which the release filled it.
"""
# mypy: ignore-errors

from __future__ import annotations

import json
import tarfile
import tempfile
from pathlib import Path
from unittest import mock

from tessera.features.user_tasks import acceptance, names
from tessera.features.user_tasks.reviews import questions
from tessera.library.user_tasks import steering
from tessera.swarm import blockers, poller
from tessera.swarm.config import Budget
from tessera.swarm.dependencies import blocked
from tessera.swarm.permissions.rules import ANSWER_SCHEMA
from tessera.swarm.pull_requests import rounds
from tessera.swarm.runners import standing_permissions, task_costs
from tessera.swarm.runners.agent_limits import approvals, queue_budgets

import tessera
from tessera.testing import World
from tests.system.released.questions import scenario


def fill(store: tessera.Tessera) -> None:
    def park(task_id, text, schema):
        store.enqueue(queue="q", kind="code", brief={}, task_id=task_id)
        store.park(task_id, store.claim("q", "old").fencing_token, text, input_schema=schema)

    def answer(text, schema, given):
        return store.answer(store.ask("a", 1, text, answer_schema=schema).question_id, given)

    store.define_queue("q")
    store.enqueue(queue="q", kind="code", brief={}, task_id="a")
    store.claim("q", "old")
    for request, given in scenario.ANSWERS.items():
        last = answer(request.question, request.answer_schema, given)
    standing_permissions.revoke(store, last.question_id)
    for needs in scenario.landing_outcomes(store, "a"):
        answer(needs.question, ANSWER_SCHEMA, "allow")
    store.note("Use tabs.", "a", worker=steering.author("ann"))
    store.note(names.WITHDRAWN, "a")
    store.park("a", 1, scenario.OPEN.question, input_schema=scenario.OPEN.answer_schema)

    spend = task_costs.TaskBudget(usd=5).question({}, task_costs.Used(6))
    park("budget", spend.question, spend.answer_schema)
    park("review", "Review?", questions.schema_for(mock.Mock(authors=["a", "b"], commit="c1", digest="d1")))
    park("acceptance", "Accept?", acceptance.schema_for("a"))
    park("dependency", "Run?", blocked.answer_schema("land:a"))
    park("problem", "Idle.", {"$comment": blockers.tag(blockers.Kind.IDLE, "600")})
    park("pull_request", "Retry?", rounds.ANSWER_SCHEMA)
    park("closed_issues", "Cancel?", poller.WITHDRAWAL_SCHEMA)
    park("general", "May the agent run this? ls", None)

    limits = approvals.Approvals(store, "old", print, World().runtime())
    with mock.patch.object(queue_budgets, "spent_on", return_value=task_costs.Used(11)):
        queue_budgets.QueueBudget(store, "q", Budget(usd=10), limits, World().runtime()).is_exhausted(
            has_work=True
        )
    limits.close(lambda _: True)


def main(directory: Path) -> None:
    with tessera.open(str(directory / "store.db"), runtime=World().runtime()) as store:
        with mock.patch.object(store.door, "call", wraps=store.door.call) as call:
            fill(store)
        requests = [(each.args[0], each.args[1].decode()) for each in call.call_args_list]
        (directory / "requests.json").write_text(json.dumps(requests))
        (directory / "export.json").write_text(json.dumps(list(store.export())))
    with tarfile.open(Path(__file__).with_name("ce57eb98.tar.xz"), "w:xz") as archive:
        for name in ("store.db", "requests.json", "export.json"):
            archive.add(directory / name, name)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
