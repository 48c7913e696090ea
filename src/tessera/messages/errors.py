"""Errors specific to mail. An error's `definite` attribute is True if the failed call changed nothing."""

from __future__ import annotations

from tessera.core.errors import TesseraError


class LedgerDamaged(TesseraError):
    """A mail file is missing or damaged. Restore just that file from a backup.

    Restoring the whole directory would drop the messages that were sent after the backup. This error is also
    raised if a file cannot be read, for example because of its permissions.
    """

    code, status, title, definite = "ledger_damaged", 409, "Ledger damaged", True


class MessageCollision(TesseraError):
    """A different message already exists under this filename."""

    code, status, title = "message_collision", 409, "Message collision"


class PendingStuck(TesseraError):
    """This agent cannot send, because its previous send was interrupted and cannot be completed."""

    code, status, title, definite = "pending_stuck", 409, "Pending message stuck", True


class IncompleteCoverage(TesseraError):
    """Sent messages cannot be counted, because the sender's record of them is missing or incomplete."""

    code, status, title, definite = "incomplete_coverage", 409, "Incomplete coverage", True


class AmbiguousAgent(TesseraError):
    """The name matches more than one agent."""

    code, status, title, definite = "ambiguous_agent", 409, "Ambiguous agent", True


class Unattributed(TesseraError):
    """An address in an old message cannot be matched to one agent. Two agents may have shared it."""

    code, status, title, definite = "unattributed", 409, "Unattributed address", True


KINDS: tuple[type[TesseraError], ...] = (
    LedgerDamaged, MessageCollision, PendingStuck, IncompleteCoverage, AmbiguousAgent, Unattributed,
)  # fmt: skip
