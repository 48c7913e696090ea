"""Check agents' records of sent messages for missing, modified or inconsistent files."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.messages import legacy_identities, message_text, naming, read_ledger
from tessera.messages.address_book import Catalog
from tessera.messages.agents import Subject
from tessera.messages.errors import LedgerDamaged
from tessera.messages.json_rows import Coverage
from tessera.messages.ledger_documents import Record


class AgentReport(Struct, frozen=True):
    """The result of checking one agent's history of sent messages for damage.

    `coverage` says whether the history is complete. An interrupted send makes it `partial`, which is not
    damage: the agent recovers automatically before its next message.
    """

    id: str
    address: str | None
    ok: bool
    coverage: Coverage | None
    messages: int
    error: str | None


class Report(Struct, frozen=True):
    """The result of checking all agents' sent messages, as printed by `verify --json`."""

    ok: bool
    agents: list[AgentReport]
    faults: list[str]


def verify(catalog: Catalog, subjects: Iterable[Subject]) -> Iterator[AgentReport]:
    """Check the sent-message files of each agent in `subjects`, and yield one report per agent."""
    contested = catalog.contested()
    for subject in subjects:
        yield _report(catalog, subject, contested)


def _report(catalog: Catalog, subject: Subject, contested: legacy_identities.Contested) -> AgentReport:
    agent = subject.agent

    def audited(rows: Iterable[Record]) -> int:
        count = 0
        for row in rows:
            _audit(row, agent.known_id, contested)
            count += 1
        return count

    try:
        history = read_ledger.read(catalog, subject, audited)
    except TesseraError as error:
        return AgentReport(agent.known_id, agent.bus_address, False, None, 0, error.detail)
    return AgentReport(agent.known_id, agent.bus_address, True, history.coverage, history.summary, None)


def _audit(row: Record, owner: str, contested: legacy_identities.Contested) -> None:
    """Raise `LedgerDamaged` if a sent message's metadata is wrong.

    The sender must be `owner`, the time must match the filename, and fields such as the subject must match
    the delivered text.
    """
    parsed = message_text.parse(row.rendered_message)
    sender = legacy_identities.attribute(row.from_, row.from_kind, row.version, owner, contested)
    wrong = [
        name
        for name, agrees in {
            "ts": row.ts == naming.filename_ms(row.filename),
            "from": sender.id == owner,
            "subject": row.subject == parsed.subject,
            "inReplyTo": row.in_reply_to == parsed.in_reply_to,
            "tags": row.tags == parsed.tags,
            "idempotencyKey": row.idempotency_key == parsed.idempotency_key,
            "body": row.body == parsed.body,
        }.items()
        if not agrees
    ]
    if wrong:
        raise LedgerDamaged(
            f"messages/{row.filename}.json is damaged: these fields do not match the message's text, "
            f"filename or sender: {', '.join(wrong)}"
        )
