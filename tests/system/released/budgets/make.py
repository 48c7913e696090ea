"""Write spent budgets of each kind, with approvals and open questions, as a store and an export.

Run it with the Python of release ce57eb98, whose internal modules it uses: `python make.py ce57eb98.tar.xz`.
"""

import json
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from tessera.swarm.config import Budget
from tessera.swarm.runners import agent_limits, approvals, task_costs

import tessera
from tessera.testing import World
from tessera.worker.agent_runs import AgentRun, record_job


def start(store, name, **options):
    store.define_queue(name)
    store.enqueue(queue=name, kind="code", brief={}, task_id=name, **options)
    return store.claim(name, "w")


def spend(store, lease, usd):
    session = f"{lease.task_id}-{len(store.jobs().jobs)}"
    record_job(store, lease, AgentRun(session, "model", usage={"total_tokens": 10}, cost_usd=usd), ok=True)


def allow(store):
    store.answer(store.questions(open=True).questions[-1].question_id, "allow")


def workflow(store):
    """Spend $12 of $11."""
    lease = start(store, "workflow", budget_usd=5)
    spend(store, lease, 6)
    store.start_step(lease.task_id, lease.fencing_token)
    allow(store)
    spend(store, lease, 6)
    store.update_waits(lease.task_id, lease.fencing_token, suspend=True, await_budget=True)


def task(store):
    """Spend $18 of $15."""
    lease = start(store, "task")
    for is_allowed in (True, True, False):
        spend(store, lease, 6)
        decided = approvals.Approvals(store, "task").spending
        request = task_costs.TaskBudget(5).question(decided, task_costs.used_by(store, "task"))
        store.park("task", lease.fencing_token, request.question, input_schema=request.answer_schema)
        if is_allowed:
            store.resume("task", "allow")
            lease = store.claim("task", "w")


def queue(store, runtime, name, limits):
    """Spend $12 of $10. The open question was withdrawn once."""
    asker = agent_limits.approvals.Approvals(store, "w", print, runtime)
    budget = agent_limits.queue_budgets.QueueBudget(store, name, limits, asker, runtime)
    spend(store, start(store, name), 12)
    assert budget.is_exhausted(has_work=True)
    allow(store)
    assert budget.is_exhausted(has_work=True)
    asker.close(lambda question: question.task_id.startswith(budget.question_prefix))
    assert budget.is_exhausted(has_work=True)


if __name__ == "__main__":
    with TemporaryDirectory() as directory, tarfile.open(sys.argv[1], "w:xz") as archive:
        runtime = World().runtime()
        with tessera.open(f"{directory}/store.db", runtime=runtime) as store:
            workflow(store)
            task(store)
            queue(store, runtime, "total", Budget(usd=5))
            queue(store, runtime, "day", Budget(day_usd=5))
            Path(directory, "export.jsonl").write_text("\n".join(map(json.dumps, store.export())))
        for name in ("store.db", "export.jsonl"):
            archive.add(Path(directory, name), name)
