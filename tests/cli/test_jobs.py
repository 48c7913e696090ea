"""What the commands say about a task whose agent has delegated parts of it."""

import re

from tessera.core.task_addresses import origin_of
from tessera.team.lead import new_tasks


def test_a_task_lists_the_parts_that_it_waits_for(cli, store):
    store.define_queue("q", heartbeat_seconds=600)
    store.enqueue("q", "task", {}, task_id="whole", title="Ship it")
    held = store.claim("q", "pc.api-claude-1")
    fields = new_tasks.task_fields(store, "Check tax.py\n\nAll of it.", held.worker, origin_of("whole"), held)
    store.enqueue(task_id="part", recipient="codex", **fields)

    for command in (["logs"], ["tasks", "waits"]):
        text = cli(*command, "whole").stdout
        assert re.search(r"Parts of this task\n.*\nqueued +Check tax.py +for codex", text)
        assert "No task is waiting" not in text
    for command in (["status"], ["top"], ["show", "whole"], ["show", "part"]):
        text = cli(*command).stdout
        assert "Job of claude-1: 1 running, 1 queued; cost not measured" in text
        assert re.search(
            r"running +Ship it +claude-1 .*1 of 1 delegated parts.*\nqueued +└ Check tax.py", text
        )
    assert "All of it." in text
    assert not re.search("not a person|effect", text)
    assert cli.json("tasks", "waits", "whole")["waits"] == []
    assert "not a person" in cli.json("show", "part")["brief"]["do"]
