"""Takes a task with the field `added` through its life. `test_added_fact.py` runs it in a changed package."""

import sys

from msgspec import UNSET

import tessera

VALUE = "qzxaddedqzx"


def main(url, copy_url):
    with tessera.open(url) as store, tessera.open(copy_url) as copy:
        store.define_queue("q", max_attempts=1)
        store.enqueue(queue="q", kind="plain", brief={}, task_id="plain")
        store.enqueue(queue="q", kind="k", brief={}, task_id="first", added=VALUE)
        lease = store.claim("q", "worker", kinds=["k"])
        store.submit("first", lease.fencing_token, None, "failed", False, "a bug")
        retry = store.requeue("first")
        lease = store.claim("q", "worker", kinds=["k"])
        (child,) = store.split(retry, lease.fencing_token, [{"brief": {}}])
        rerun = store.rerun("first")
        store.cancel(retry)
        store.cancel(rerun)
        lines = list(store.export())
        copy.import_lines(lines)

        for each in (store, copy):
            assert {each.task(task_id).added for task_id in ("first", retry, child, rerun)} == {VALUE}
            assert each.task("plain").added is UNSET
        assert not any("added" in line for line in lines if line.get("task_id") == "plain")

        store.erase_tasks(["first"])
        assert VALUE not in str(list(store.export()))
        assert store.verify().ok


if __name__ == "__main__":
    main(*sys.argv[1:])
