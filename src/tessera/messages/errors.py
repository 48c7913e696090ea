"""Errors specific to mail. An error's `definite` attribute is True if the failed call changed nothing."""

from __future__ import annotations

from tessera.core.errors import TesseraError


class LedgerDamaged(TesseraError):
    """An agent's message files are missing, unexpected, substituted, corrupt or unreadable."""

    code, status, title, definite = "ledger_damaged", 409, "Ledger damaged", True


class MessageCollision(TesseraError):
    """A different message already exists under this filename."""

    code, status, title = "message_collision", 409, "Message collision"


class PendingStuck(TesseraError):
    """An interrupted send cannot be completed and blocks the sender's later messages."""

    code, status, title, definite = "pending_stuck", 409, "Pending message stuck", True


class IncompleteCoverage(TesseraError):
    """Sent messages cannot be counted exactly, because the agent's history is missing or incomplete."""

    code, status, title, definite = "incomplete_coverage", 409, "Incomplete coverage", True


class AmbiguousAgent(TesseraError):
    """The name matches more than one agent."""

    code, status, title, definite = "ambiguous_agent", 409, "Ambiguous agent", True


class Unattributed(TesseraError):
    """It is unclear which agent a message's address refers to, for example because two agents shared it."""

    code, status, title, definite = "unattributed", 409, "Unattributed address", True


KINDS: tuple[type[TesseraError], ...] = (
    LedgerDamaged, MessageCollision, PendingStuck, IncompleteCoverage, AmbiguousAgent, Unattributed,
)  # fmt: skip
