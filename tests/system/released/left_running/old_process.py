"""A program for version 0.5 that runs many kinds of writes, each in a queue of its own.

It reads commands such as `prepare first`, and prints a line of JSON after each.
"""

import json
import sys
from dataclasses import replace

import tessera
from tessera.core.runtime import real_runtime
from tessera.errors import TesseraError
from tessera.storage.postgres import workers
from tessera.testing import World

TASK = dict(kind="k", brief={})
# The requests, by name. Each queue has the tasks `leased`, `parked`, `dead` and `ready`.
REQUESTS = {
    "enqueue": lambda q: store.enqueue(queue=q, **TASK),
    "enqueue_with_id": lambda q: store.enqueue(queue=q, task_id=f"{q}.new", labels={"a": "b"}, **TASK),
    "enqueue_again": lambda q: store.enqueue(queue=q, task_id=f"{q}.ready", **TASK),
    "enqueue_unique": lambda q: store.enqueue(queue=q, unique_key="dead", **TASK),
    "enqueue_after": lambda q: store.enqueue(queue=q, depends_on=[f"{q}.ready"], **TASK),
    "enqueue_batch": lambda q: store.enqueue_batch([dict(TASK, queue=q, uses=["r"])] * 2),
    "claim": lambda q: store.claim(q, "w"),
    "claim_batch": lambda q: store.claim_batch(q, "w", 2),
    "heartbeat": lambda q: store.heartbeat(f"{q}.leased", 1, progress="half"),
    "heartbeat_batch": lambda q: store.heartbeat_batch([dict(task_id=f"{q}.leased", fencing_token=1)]),
    "submit": lambda q: store.submit(f"{q}.leased", 1, {}, q),
    "fail": lambda q: store.submit(f"{q}.leased", 1, None, q, ok=False, error="a bug"),
    "release": lambda q: store.release(f"{q}.leased", 1),
    "park": lambda q: store.park(f"{q}.leased", 1, "why"),
    "split": lambda q: store.split(f"{q}.leased", 1, [TASK]),
    "start_step": lambda q: store.start_step(f"{q}.leased", 1, uses=["r"], permit="p"),
    "record_step": lambda q: store.record_steps(f"{q}.leased", 1, [dict(key="b", name="b", cost_usd=1)]),
    "note": lambda q: store.note("text", task_id=f"{q}.ready"),
    "resume": lambda q: store.resume(f"{q}.parked", {}),
    "cancel": lambda q: store.cancel(f"{q}.ready", "why"),
    "cancel_tasks": lambda q: store.cancel_tasks([f"{q}.ready", f"{q}.leased"], "why"),
    "edit_tasks": lambda q: store.edit_tasks([f"{q}.ready"], priority=3),
    "requeue": lambda q: store.requeue(f"{q}.dead"),
    "requeue_tasks": lambda q: store.requeue_tasks([f"{q}.dead"]),
    "pause_queue": lambda q: store.pause_queue(q),
    "define_limit": lambda q: store.define_limit(q, at_once=1),
}
# What happens after a minute, by name, and how to arrange it.
TIMERS = {
    "lapse": lambda q: store.define_queue(q, lease_seconds=30, heartbeat_seconds=10) and store.claim(q, "w"),
    "deadline": lambda q: store.enqueue(queue=q, cancel_after_seconds=30, **TASK),
    "schedule": lambda q: schedule(q),
    "schedule_with_resource": lambda q: schedule(q, uses=["r"], labels={"a": "b"}, budget_usd=1),
    "schedule_with_held_key": lambda q: schedule(q, unique_key="ready"),
    "schedule_with_free_key": lambda q: schedule(q, unique_key="dead"),
}


def schedule(q, **fields):
    store.define_schedule(q, task=dict(TASK, queue=q, **fields), every_seconds=60, overlap="allow")


def prepare(prefix):
    """Create the queues and their tasks."""
    for name in REQUESTS | TIMERS:
        q = f"{prefix}-{name}"
        store.define_queue(q, lease_seconds=3600, heartbeat_seconds=600, max_attempts=2)
        for state in ("leased", "parked", "dead"):
            store.enqueue(queue=q, task_id=f"{q}.{state}", unique_key=state, **TASK)
            store.claim(q, "w")
        store.record_steps(f"{q}.leased", 1, [dict(key="a", name="a")])
        store.park(f"{q}.parked", 1, "why")
        store.submit(f"{q}.dead", 1, None, f"{q}.dead", ok=False, error="a bug", retry=False)
        store.enqueue(queue=q, task_id=f"{q}.ready", unique_key="ready", **TASK)
        unsent.add(q)
    for name, arrange in TIMERS.items():
        arrange(f"{prefix}-{name}")


def request(prefix):
    """Send each request that has not succeeded yet. Return the names of those that fail."""
    for name, send in REQUESTS.items():
        q = f"{prefix}-{name}"
        if q in unsent and succeeds(send, q):
            unsent.remove(q)
    return [name for name in REQUESTS if f"{prefix}-{name}" in unsent]


def wait():
    world.pass_seconds(60)


def run_timers(prefix):
    """Run the maintenance of a service, and the claims that also look for due work."""
    for name in TIMERS:
        succeeds(store.claim, f"{prefix}-{name}", "w", kinds=["other"])
    for operation in (store.reap, store.update_statistics, store.remove_expired):
        succeeds(operation)


def pause_schedules():
    for each in store.schedules():
        store.pause_schedule(each.name)


def succeeds(operation, *arguments, **keywords):
    try:
        operation(*arguments, **keywords)
    except TesseraError:
        return False
    return True


if __name__ == "__main__":
    workers.DATABASE_WAIT_SECONDS_MAX = 0  # or it retries each failed request for a long time
    world = World()
    unsent = set()
    runtime = replace(real_runtime(), now_us=world.runtime().now_us)  # reconnecting takes real time
    with tessera.open(sys.argv[1], runtime=runtime) as store:
        for line in sys.stdin:
            command, *arguments = line.split()
            sys.stdout.write(json.dumps(globals()[command](*arguments)) + "\n")
            sys.stdout.flush()
