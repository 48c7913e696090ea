"""Ways to answer the tasks of a sheet in the queue `q`."""

UPPER = ("tr", "a-z", "A-Z")


def work(cli, *command):
    cli("work", "q", "--drain", "--", *(command or UPPER))


def finish(store, output=None, *, error=None):
    lease = store.claim("q", worker="w")
    store.submit(lease.task_id, lease.fencing_token, output, lease.task_id, ok=not error, error=error)
    return lease.task_id
