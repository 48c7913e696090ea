"""Use Tessera as a program on Windows would. test_windows.py runs this with a service's URL and key."""

import asyncio
import sys
from asyncio.proactor_events import BaseProactorEventLoop
from functools import partial
from importlib import import_module

import tessera


class Loop(asyncio.SelectorEventLoop):
    """Like the default loop on Windows, this one has transports but does not watch descriptors."""

    add_reader = BaseProactorEventLoop.add_reader
    add_writer = BaseProactorEventLoop.add_writer
    add_signal_handler = BaseProactorEventLoop.add_signal_handler


def use_client(url: str, key: str) -> None:
    with tessera.open(url, key=key) as store:
        store.define_queue("mail")
        store.enqueue(queue="mail", kind="send", brief={}, task_id="a")
        assert store.get_blob(store.put_blob(b"hello"), 1, 3) == b"el"
        assert not store.import_lines(list(store.export())).passed_over


async def use_async_client(url: str, key: str) -> None:
    async with tessera.AsyncClient(url, key) as store:
        lease = await store.claim("mail", "worker")
        await asyncio.gather(store.task("a"), store.submit("a", lease.fencing_token, {"sent": True}, "once"))
        assert await store.get_blob(await store.put_blob(bytes(1 << 20))) == bytes(1 << 20)


def names_wsl(function) -> bool:
    try:
        function()
    except ImportError as error:
        if "WSL 2" not in str(error):
            raise
        return True
    return False


use_client(*sys.argv[1:])
with asyncio.Runner(loop_factory=Loop) as runner:
    runner.run(use_async_client(*sys.argv[1:]))

for name in ("App", "Worker", "CodingAgent", "messages", "testing", "wake"):
    assert names_wsl(partial(getattr, tessera, name)), name
for url in ("store.db", "postgresql:///store?host=/missing", "d1://store.invalid/DB"):
    for function in (tessera.open, tessera.doctor, tessera.new_epoch, partial(tessera.migrate_store, "a.db")):
        assert names_wsl(partial(function, url)), (function, url)
assert names_wsl(partial(tessera.restore, "backup.db"))
assert names_wsl(lambda: tessera.serve(started=print))

# Clients load these only when an operation needs them.
for name in ("monitoring.triage.bulk_requeue", "queue.parking.review_authors"):
    import_module(f"tessera.{name}")
for name in ("errors", "canonical", "core.error_causes"):
    import_module(f"tessera.{name}")
for name in tessera.models.__all__:
    getattr(tessera.models, name)
