"""Errors specific to mail. An error's `definite` attribute is True if the failed call changed nothing."""

from __future__ import annotations

from tessera.core.errors import TesseraError


class LedgerDamaged(TesseraError):
    """A mail file is missing or damaged. Restore just that file from a backup.

    Restoring the whole directory would drop the messages that were sent after the backup. This error is also
    raised if a file cannot be read, for example because of its permissions.
    """

    code = "ledger_damaged"
    status = 409
    title = "Ledger damaged"
    definite = True


class MessageCollision(TesseraError):
    """A different message already exists under this filename."""

    code = "message_collision"
    status = 409
    title = "Message collision"


class PendingStuck(TesseraError):
    """This agent cannot send, because its previous send was interrupted and cannot be completed."""

    code = "pending_stuck"
    status = 409
    title = "Pending message stuck"
    definite = True


class IncompleteCoverage(TesseraError):
    """Sent messages cannot be counted, because the sender's record of them is missing or incomplete."""

    code = "incomplete_coverage"
    status = 409
    title = "Incomplete coverage"
    definite = True


class AmbiguousAgent(TesseraError):
    """The name matches more than one agent."""

    code = "ambiguous_agent"
    status = 409
    title = "Ambiguous agent"
    definite = True


class Unattributed(TesseraError):
    """An address in an old message cannot be matched to one agent. Two agents may have shared it."""

    code = "unattributed"
    status = 409
    title = "Unattributed address"
    definite = True


KINDS: tuple[type[TesseraError], ...] = (
    LedgerDamaged, MessageCollision, PendingStuck, IncompleteCoverage, AmbiguousAgent, Unattributed,
)  # fmt: skip
