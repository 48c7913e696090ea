"""Create tasks that have failed, and read what a claim reports about them."""

import json
import re

TASK = "Rotate the signing keys of the payments service"
ERROR = "The vault is sealed"


def entries(lease, name="failures"):
    found = re.search(
        rf"<untrusted-{name}>\n(.*)\n</untrusted-{name}>", "".join(lease.get("notes", [])), re.DOTALL
    )
    return [json.loads(line) for line in found[1].splitlines()] if found else []


def add(store, words=TASK, task_id="t", **fields):
    store.enqueue(queue="q", kind="task", brief={"do": words, **fields}, task_id=task_id)


def fail(store, error=ERROR, output=None, *, retry=False):
    """Fail the next task. With `retry`, it is ready again immediately."""
    lease = store.claim("q", "w")
    key = f"{lease.task_id}:{lease.attempts}"
    store.submit(lease.task_id, lease.fencing_token, output, key, ok=False, error=error, retry=retry)
    if retry:
        store.edit_tasks([lease.task_id], delay_seconds=0)
