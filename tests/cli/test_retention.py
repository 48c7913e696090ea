"""`tessera retention`: what it asks before something is removed."""

from __future__ import annotations


def test_a_term_that_removes_something_wants_a_yes(cli, store, enqueue) -> None:
    """Nothing is removed because a script has nobody who could be asked."""
    task_id = enqueue()
    store.submit(task_id, store.claim("q", "w").fencing_token, 1, "k")

    asked = cli("retention", "set", "tasks", "q", "0", code=2)
    assert "--yes" in asked.stderr
    assert "tessera backup" in asked.stderr
    assert store.retention().terms == []
    cli("retention", "set", "tasks", "q", "0", "--yes")
    assert [term.days for term in store.retention().terms] == [0]
