"""A worker in a terminal mentions Ctrl-C only if it would otherwise keep running."""

from tessera.cli.workers import work


def test_a_worker_for_one_task_does_not_ask_for_ctrl_c(cli, store, monkeypatch):
    monkeypatch.setattr(work, "_is_watched", lambda: True)
    cli("enqueue", "words", "Count these")

    log = cli("work", "words", "--once", "--", "wc", "-w").stderr

    assert "done" in log
    assert "Ctrl-C" not in log
