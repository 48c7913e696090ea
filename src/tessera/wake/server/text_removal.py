"""Remove the text of tasks that version 0.8 stored in the wake service's files.

Wakes (prompts for running agents) from Tessera's MCP server quote tasks, and erasing a task cannot reach such
copies. At start-up, their bodies are replaced with a fixed placeholder, the stand-in, both in the database
and in the capture file (the log of accepted wakes). See `storage/task_texts.py`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgspec

from tessera.core.documents import lenient
from tessera.core.loggers import get_logger
from tessera.core.system.disk_writes import atomic_write
from tessera.wake.capture_log import Capture
from tessera.wake.protocol import MCP_CLIENT_ID
from tessera.wake.storage.rows import Body
from tessera.wake.storage.store import Store, Transaction
from tessera.wake.storage.task_texts import STAND_IN, stored_body

log = get_logger("tessera.wake")


def remove_task_texts(store: Store, capture: Capture) -> None:
    """Replace the text of tasks that version 0.8 stored with its stand-in.

    The database is changed last, so that the next start tries again after a failure.
    """
    rows = store.run(lambda tx: tx.all("bodies_unlike", client_id=MCP_CLIENT_ID, prefix=STAND_IN))
    if not rows:
        return
    try:
        with suppress(FileNotFoundError), capture.path.open("rb") as old, atomic_write(capture.path) as new:
            new.writelines(map(_without_text, old))
    except OSError as error:
        log.warning("cannot remove the text of tasks from %s: %s", capture.path, error.strerror)
        return
    store.run(_replace_bodies, rows)
    store.purge()


def _without_text(line: bytes) -> bytes:
    wake = lenient.decode(line, dict[str, Any]) or {}
    if wake.get("client_id") != MCP_CLIENT_ID:
        return line
    return msgspec.json.encode(wake | {"body": stored_body(MCP_CLIENT_ID, str(wake.get("body")))}) + b"\n"


def _replace_bodies(tx: Transaction, rows: list[Body]) -> None:
    for row in rows:
        tx.write("save_body", message_id=row.message_id, body=stored_body(MCP_CLIENT_ID, row.body))
