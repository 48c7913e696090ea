"""A lease can be renewed although a restore has raised its token beyond 32 bits."""

from __future__ import annotations

import tessera


def test_a_lease_is_renewed_after_a_new_epoch_on_postgres(dsn: str) -> None:
    with tessera.open(dsn) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="a")
    tessera.new_epoch(dsn)

    with tessera.open(dsn) as store:
        token = store.claim("q", "w").fencing_token
        assert token > 2**32
        assert store.heartbeat("a", token, renew=True).fencing_token == token + 1
