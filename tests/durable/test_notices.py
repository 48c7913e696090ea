"""A program says why it is waiting."""

import logging
import re
from dataclasses import dataclass

import pytest

import tessera
from tests.support.waiting import until

WAITING = "is waiting for an answer; `tessera status` shows the question."


@dataclass
class Decision:
    publish: bool


@pytest.fixture(autouse=True)
def info_level(caplog):
    caplog.set_level(logging.INFO, "tessera.worker")


def program(store):
    """Return the tasks of a newly started program."""
    app = tessera.App(store, queue="q")

    @app.task
    def ask(context, text: str) -> bool:
        return context.approval(f"Publish {text}?") and context.approval("Sure?", Decision).publish

    @app.task
    def parent(context, text: str) -> bool:
        return context.call(ask.options(task_id="child"), text)

    return app, ask, parent


def notices(caplog):
    return [message for message in caplog.messages if message.startswith(("task ", "queue "))]


def test_an_approval_is_announced_once_and_again_after_a_restart(tmp_path, caplog):
    path = tmp_path / "store.db"
    first = f"task child {WAITING} Approve (or refuse with false): tessera answer ID true"
    second = f"""task child {WAITING} Answer: tessera answer ID '{{"publish": true|false}}'"""
    app, ask, parent = program(path)
    with app.background():
        parent.enqueue("secret")
        until(lambda: notices(caplog))
        with pytest.raises(TimeoutError):
            ask.handle("child").result(0)
    app.close()

    app, _, _ = program(path)
    with app.background():
        app.store.resume("child", True)
        until(lambda: len(notices(caplog)) == 3)
    app.close()

    app, ask, _ = program(path)  # its worker runs elsewhere
    with pytest.raises(TimeoutError):
        ask.handle("child").result(0)
    app.close()

    lines = [re.sub(r"answer q_\w+", "answer ID", line) for line in notices(caplog)]
    assert lines == [f"{line} --store {path}" for line in (first, first, second, second)]
    assert not [message for message in caplog.messages if "secret" in message]


def test_a_restart_explains_the_wait_for_a_lease(store, world, caplog):
    app, ask, _ = program(store)
    ask.enqueue("text", task_id="held")
    store.claim("q", "killed:1")
    world.pass_seconds(2)

    with app.background():
        pass

    (line,) = notices(caplog)
    assert re.fullmatch(r"task held is still leased .* \(killed:1\)\. .* expires in \d+ s", line)
    assert store.task("held").worker == "killed:1"


def test_a_start_lists_few_questions(store, caplog):
    app, ask, _ = program(store)
    ask.enqueue_many("abcdefg")
    list(iter(app.worker().run_once, None))

    with app.background():
        pass

    assert notices(caplog)[5:] == ["queue q has more open questions: tessera answer"]
