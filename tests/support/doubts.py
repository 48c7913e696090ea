"""Store a doubt as version 0.8 did."""


def doubted_task(store, queue, step="take", task_id=None):
    """Run a task of the kind `flow` that records a doubt about a step. Return its id."""
    store.define_queue(queue)
    task_id = store.enqueue(queue=queue, kind="flow", brief={}, task_id=task_id)
    lease = store.claim(queue, "old")
    text = f"step {step!r} changed argument 1 (str_ascii_iterator), and a replay will not repeat that change"
    row = {"key": "doubt:a", "name": step, "kind": "internal", "output": text}
    store.record_steps(task_id, lease.fencing_token, [row])
    store.submit(task_id, lease.fencing_token, output=None, idempotency_key=task_id)
    return task_id
