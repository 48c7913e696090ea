"""What the commands say about the tasks of a Python app."""

import sys
from dataclasses import dataclass
from types import SimpleNamespace

import tessera


@dataclass
class Decision:
    approve: bool
    amount: int | None = None


def fail() -> None:
    raise ValueError("the first line\nthe last line")


def test_a_batch_with_dead_and_waiting_children(cli, store, monkeypatch):
    app = tessera.App(store, queue="app")
    provider = app.limit("provider", at_once=1, pause_on=BlockingIOError, pause_seconds=600)

    @app.task(retries=0)
    def item(context, text: str) -> None:
        if text == "fail":
            context.step("parse", fail)
        elif text == "sleep":
            context.sleep(3600)
        else:
            context.approval("Refund?", Decision)

    @app.task(uses=provider)
    def limited() -> None:
        raise BlockingIOError

    @app.task
    def batch(context, texts: list[str]) -> None:
        context.map(item, texts)

    batch.options(task_id="parent").enqueue(["fail", "sleep", "ask"])
    limited.enqueue()
    monkeypatch.setitem(sys.modules, "pipeline", SimpleNamespace(app=app))
    log = "".join(cli("work", "pipeline:app", "--once").stderr for _ in range(5))
    dead, _, asking = store.task("parent").children

    assert log.count("Traceback") == 1
    assert "): sleeping; continues in 3," in log
    assert "rate limit (BlockingIOError); continues in 600.0 s; paused provider for 600.0 s" in log
    assert "batch (texts: 3)" in cli("tasks", "list").stdout
    assert "ValueError: the first line" in cli("steps", dead).stdout
    assert '{"approve": true|false, "amount": …}' in cli("status").stdout
    assert f"Retry the failed children: tessera retry {dead}\n" in cli("retry", "parent", code=1).stderr
    assert "2 waiting, 1 failed. List them: tessera tasks children" in cli("logs", "parent").stderr
    assert dead in cli("tasks", "children", "parent").stdout
    resumed = cli("resume", asking, '{"approve": true}').stdout
    assert resumed == f"{asking}: queued. Follow it: tessera logs {asking} --follow\n"
