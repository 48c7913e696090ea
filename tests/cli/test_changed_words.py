"""Tasks in words in `tasks edit` and `schedules define`."""

import pytest


def echoed(cli, store, task_id):
    cli("work", store.task(task_id).queue, "--drain", "--", "cat")
    return store.result(task_id)


@pytest.mark.parametrize("flags", [(), ("--words",)])
def test_words_replace_the_input_and_the_title(cli, store, flags):
    task_id = store.enqueue("q", "Delete the prod logs")
    assert "warning" not in cli("tasks", "edit", task_id[:-2], *flags, "Delete the test logs").stderr
    assert store.handover(task_id).title == echoed(cli, store, task_id) == "Delete the test logs"


def test_words_do_not_replace_json(cli, store):
    in_json = store.enqueue("q", {"a": 1})
    assert "--brief" in cli.json("tasks", "edit", in_json, "--words", "new", code=1)["passed_over"][in_json]
    in_words = store.enqueue("q", "old")
    assert cli.json("tasks", "edit", "--queue", "q", "--words", "new")["edited"] == [in_words]
    assert store.task(in_json).brief == {"a": 1}
    cli("tasks", "edit", in_words, "--words", "new", "--brief", "{}", code=2)


def test_a_title_alone_warns_about_the_old_words(cli, store):
    in_words = store.enqueue("q", "old")
    assert "old words" in cli("tasks", "edit", in_words, "--title", "New").stderr
    assert "warning" not in cli("tasks", "edit", in_words, "--title", "New", "--words", "new").stderr
    assert "warning" not in cli("tasks", "edit", store.enqueue("q", {}), "--title", "New").stderr


def test_a_schedule_in_words_keeps_them_and_its_other_settings(cli, store):
    cli("schedules", "define", "s", "Say hello", "--every", "1d", "--queue", "jobs")
    cli("schedules", "define", "s", "--label", "a=b", "--kind", "own")
    assert echoed(cli, store, store.run_schedule("s")) == "Say hello"
    cli("schedules", "define", "s", "Say more")
    task = store.task(store.run_schedule("s"))
    assert (echoed(cli, store, task.task_id), task.kind, task.labels["a"]) == ("Say more", "own", "b")
    cli("schedules", "define", "s", "Say less", "--brief", "{}", code=2)


def test_a_schedule_in_json_needs_no_kind(cli):
    defined = cli.json("schedules", "define", "s", "--every", "1d", "--queue", "q", "--brief", "{}")
    assert defined["task"] == {"queue": "q", "kind": "task", "brief": {}}
