"""Commands show tasks that sleep or wait for a message as waiting, and list their messages."""

import tessera


def test_suspended_tasks_are_not_a_backlog(cli):
    with tessera.open(cli.env["TESSERA_STORE"]) as store:
        store.define_queue("chat")
        for name, waits in (("nap", {"wake_in": 9000}), ("idle", {"mailboxes": [{"name": "inbox"}]})):
            store.enqueue(queue="chat", kind="k", brief={}, task_id=name)
            store.update_waits(name, store.claim("chat", "w").fencing_token, suspend=True, **waits)
        store.send_message("nap", "too early")
        store.send_message("nap", None, mailbox="tessera.stop")

    assert "0 queued, 2 waiting" in cli("status").output
    status = cli.json("status")
    assert (status["queues"]["chat"]["ready"], status["suspended"]) == (2, {"chat": 2})
    assert "retry" not in cli("counts").output
    assert "queued" not in cli("tasks", "list").output
    assert "--as-shown" in cli("tasks", "list", "--state", "waiting").stderr
    assert cli.json("tasks", "find", "--state", "waiting", "--as-shown", "--count")["count"] == 2
    assert "tessera tell idle" in cli("answer", "idle", "hello", code=1).output
    for output in (cli("tasks", "show", "nap").output, cli("steps", "nap").output):
        assert "too early" in output
        assert "has not read 1 message." in output
    cli("pause", "chat")
    assert "queued task" not in cli("doctor").output
