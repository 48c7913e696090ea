"""Crash-safe, file-based mail between agents, with a verifiable ledger of sent messages.

Call `open` to get a `Mail` object.
"""

from __future__ import annotations

from pathlib import Path

from tessera.core.runtime import Runtime
from tessera.messages.address_book import AgentId
from tessera.messages.mail import Mail, Message

__all__ = ["AgentId", "Mail", "Message", "open"]


def open(path: str | Path, *, runtime: Runtime | None = None, external: str | None = None) -> Mail:
    """Open a mail catalog, the directory where agents' mailboxes are kept.

    Nothing is created on disk until an agent is added or a message is sent.

    Args:
        path: The catalog directory. It does not have to exist yet.
        runtime: The source of time and randomness. Defaults to the system's.
        external: The name of an extra mailbox, through which a test harness can exchange mail with
            agents. Such mail is not recorded in the sender's history.

    Returns:
        A `Mail` object. Close it when done, or use it as a context manager.

    Raises:
        LedgerDamaged: The path exists but cannot be opened as a directory.
    """
    return Mail(path, runtime=runtime, external=external)
