"""Errors specific to mail. An error's `definite` attribute is True if the failed call changed nothing."""

from __future__ import annotations

from tessera.core.errors import TesseraError


class LedgerDamaged(TesseraError):
    """An agent's message files are missing, corrupt, unreadable or inconsistent with each other."""

    code, status, title, definite = "ledger_damaged", 409, "Ledger damaged", True


class MessageCollision(TesseraError):
    """A different message already exists under this filename."""

    code, status, title = "message_collision", 409, "Message collision"


class PendingStuck(TesseraError):
    """This agent cannot send, because its previous send was interrupted and cannot be completed."""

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
