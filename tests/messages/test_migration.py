"""Migration from legacy identities to ids, its collision metadata, and attribution of old rows."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tessera import messages
from tessera.core.errors import IdempotencyConflict, InvalidState
from tessera.messages import AgentId, Mail, legacy_identities
from tessera.messages.errors import AmbiguousAgent, LedgerDamaged, PendingStuck, Unattributed
from tessera.messages.json_rows import Since
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, AgentFiles, canonical, declare, load, sha, snapshot
from tests.messages.crash_points import crashing_runtime
from tests.messages.fake_os import SimulatedCrash

FORM_A = ".st2/legacy-id-collisions.json"
FORM_B = ".st2/agent-id-migration.json"
OLD = "1700000000000-aaaaaa.md"


@pytest.fixture
def legacy(mail: Mail, catalog: Path) -> Mail:
    """Add agents without ids: `h.old`, and both a live and a retired `h.twin`."""
    declare(catalog, "h/old", host="h", identity="old")
    declare(catalog, "h/twin", host="h", identity="twin")
    declare(catalog, "h/twin~1", host="h", identity="twin", retired=True)
    return mail


def write_document(catalog: Path, name: str, document: object) -> None:
    path = catalog / name
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(document if isinstance(document, bytes) else json.dumps(document).encode())


def form_a(*reassigned: str) -> dict[str, object]:
    entry = {"legacyBusIdentity": "h.twin", "keeper": "h.twin", "reassigned": [*reassigned]}
    return {"schema": "st2.catalog-legacy-id-collisions.v1", "entries": [entry]}


def form_b(reassigned: str) -> dict[str, object]:
    entry = {
        "legacyBusIdentity": "h.twin",
        "keptByAgentId": "h.twin",
        "keptByPlane": "live",
        "reassignedAgentId": reassigned,
        "reassignedHost": "h",
        "reassignedIdentity": "twin",
        "reassignedPlane": "archived",
    }
    return {"schema": "st2.agent-id-migration.v1", "migratedAtMs": 1, "reassigned": [entry]}


def old_row(sent: AgentFiles, from_: str, to: str, key: str | None = None, body: str = "old\n") -> None:
    """Write a complete version 1 ledger with one row."""
    lines = f"idempotency-key: {key}\n" if key else ""
    row = {
        "version": 1,
        "filename": OLD,
        "ts": 1_700_000_000_000,
        "from": from_,
        "to": to,
        "subject": None,
        "inReplyTo": None,
        "tags": [],
        "priority": None,
        "idempotencyKey": key,
        "body": body,
        "renderedMessage": f"---\nfrom: {from_}\n{lines}---\n{body}",
    }
    digest = sha(canonical(row))
    sent.put(f"messages/{OLD}.json", row)
    tip = sent.put_node({"version": 1, "ordinal": 1, "previous": None, "filename": OLD, "rowDigest": digest})
    sent.put("index.json", {"version": 1, "since": 1_600_000_000_000, "count": 1, "tip": tip})
    if key:
        receipt = {"version": 1, "to": to, "key": key, "filename": OLD, "recordDigest": digest}
        sent.put(f"keys/{sha(canonical([to, key]))}.json", receipt)


def test_migration_assigns_ids(legacy: Mail, catalog: Path) -> None:
    """An agent's identity becomes its id, except that a retired duplicate gets a new, recorded id.

    A second run changes nothing.
    """
    changed = {subject.folder: subject.agent.id for subject in legacy.migrate_ids()}
    new = changed["twin~1"]

    assert (changed["old"], changed["twin"]) == ("h.old", "h.twin")
    assert new not in (None, "h.twin")
    assert load(catalog / FORM_A) == form_a(str(new))
    before = snapshot(catalog)
    assert legacy.migrate_ids() == []
    assert snapshot(catalog) == before


@pytest.mark.parametrize("point", ["message.collisions"])
def test_interrupted_migration_reuses_the_recorded_ids(
    legacy: Mail, catalog: Path, world: World, point: str
) -> None:
    """The collision is recorded before any agent changes, and the next run uses the recorded id."""
    with (
        messages.open(catalog, runtime=crashing_runtime(world, point)) as sender,
        pytest.raises(SimulatedCrash),
    ):
        sender.migrate_ids()
    (recorded,) = load(catalog / FORM_A)["entries"][0]["reassigned"]
    with pytest.raises(AmbiguousAgent):
        legacy.find(AgentId("h.twin"))

    assert {sender.agent.id for sender in legacy.migrate_ids()} == {"h.old", "h.twin", recorded}


def test_ambiguous_migration_is_rejected(legacy: Mail, catalog: Path) -> None:
    """Two live agents with one identity, an id clash or an unreadable agent stops the migration."""
    declare(catalog, "h/twin~2", host="h", identity="twin")
    before = snapshot(catalog)
    with pytest.raises(AmbiguousAgent, match=r"several agents are named 'h\.twin'"):
        legacy.migrate_ids()
    assert snapshot(catalog) == before
    (catalog / "agents/h/twin~2/agent.json").write_text('{"host":"g","identity":"x","id":"h.old"}')
    with pytest.raises(AmbiguousAgent, match=r"several agents are named 'h\.old'"):
        legacy.migrate_ids()
    (catalog / "agents/h/twin~2/agent.json").write_text("{")
    with pytest.raises(LedgerDamaged, match="while an agent's file is unreadable"):
        legacy.migrate_ids()


def test_agent_without_an_id_cannot_send_or_receive(legacy: Mail) -> None:
    """An unmigrated agent's history can be read, but it cannot send or receive."""
    assert legacy.sent("h.old").messages == []
    for sender, to in (("h.old", ALICE), (ALICE, "h.old")):
        with pytest.raises(InvalidState, match="run `tessera mail migrate-ids`"):
            legacy.send(sender, to, "x")


def test_version_1_ledger_stays_usable(legacy: Mail, catalog: Path) -> None:
    """A version 1 ledger is readable, honours its idempotency keys, and gets version 2 rows appended."""
    sent = AgentFiles(catalog, "h.old")
    old_row(sent, "h.old", "h.uncontested", key="k")
    declare(catalog, "h/uncontested", host="h", identity="uncontested")
    legacy.migrate_ids()
    before = snapshot(sent.path)

    assert legacy.send("h.old", "h.uncontested", "old", idempotency_key="k") == OLD
    assert {name: content for name, content in snapshot(sent.path).items() if name != ".lock"} == before
    with pytest.raises(IdempotencyConflict):
        legacy.send("h.old", "h.uncontested", "new", idempotency_key="k")
    second = legacy.send("h.old", "h.uncontested", "new")
    result = legacy.sent("h.old")
    assert [row.filename for row in result.messages] == [OLD, second]
    assert [row.to for row in result.messages] == ["h.uncontested"] * 2
    assert result.messages[0].to_kind is messages.mail.UNSET
    assert [load(path)["version"] for path in sorted(sent.directory("messages").iterdir())] == [1, 2]
    assert [report.ok for report in legacy.verify("h.old")] == [True]


@pytest.mark.parametrize("form", ["a", "b", "both"])
def test_contested_identity_is_a_historical_address(legacy: Mail, catalog: Path, form: str) -> None:
    """In an old row, a contested sender is the ledger's owner, and a contested recipient has no id."""
    (new,) = [subject.agent.id for subject in legacy.migrate_ids() if subject.folder == "twin~1"]
    if form in ("b", "both"):
        write_document(catalog, FORM_B, form_b(str(new)))
    if form == "b":
        (catalog / FORM_A).unlink()
    old_row(AgentFiles(catalog, "h.old"), "h.old", "h.twin")
    old_row(AgentFiles(catalog, "h.twin~1"), "h.twin", "h.old")

    (row,) = legacy.sent("h.old").messages
    assert (row.to, row.to_address) == ("h.twin (historical address)", "h.twin")
    assert legacy.sent("h.old", to="h.twin").messages == []
    assert [report.ok for report in legacy.verify(AgentId(str(new)))] == [True]
    assert [report.ok for report in legacy.verify("h.twin")] == [True]


def test_reply_to_a_contested_identity_is_rejected(legacy: Mail, catalog: Path) -> None:
    """A reply never goes to the agent that kept a contested id. Uncontested old senders get replies."""
    legacy.migrate_ids()
    inbox = catalog / "agents/h/alice/resources/inbox"
    (inbox / OLD).write_text("---\nfrom: h.twin\n---\nx\n")
    (inbox / OLD.replace("aaaaaa", "bbbbbb")).write_text("---\nfrom: h.old\nsubject: S\n---\nx\n")
    (inbox / OLD.replace("aaaaaa", "cccccc")).write_text("nobody\n")

    with pytest.raises(Unattributed, match="historical address with no attributable agent"):
        legacy.reply(ALICE, OLD, "y")
    with pytest.raises(Unattributed, match="has no `from`"):
        legacy.reply(ALICE, OLD.replace("aaaaaa", "cccccc"), "y")
    legacy.reply(ALICE, OLD.replace("aaaaaa", "bbbbbb"), "y")
    assert [row.subject for row in legacy.ls("h.old")] == ["re: S"]


def test_key_for_a_contested_recipient_conflicts(legacy: Mail, catalog: Path) -> None:
    """Reusing the key of an old row conflicts if that row may have been meant for the other agent."""
    old_row(AgentFiles(catalog, "h.old"), "h.old", "h.twin", key="k")
    legacy.migrate_ids()

    with pytest.raises(IdempotencyConflict):
        legacy.send("h.old", "h.twin", "old", idempotency_key="k")


def test_an_old_message_in_flight_to_a_contested_identity_is_stuck(legacy: Mail, catalog: Path) -> None:
    """Recovery does not deliver a message that may have been meant for the other agent."""
    sent = AgentFiles(catalog, "h.old")
    old_row(sent, "h.old", "h.other")
    legacy.migrate_ids()
    record = {**sent.rows()[0], "filename": OLD.replace("aaaaaa", "bbbbbb"), "to": "h.twin"}
    sent.put_pending(record)

    with pytest.raises(PendingStuck, match="an old name that two agents shared"):
        legacy.send("h.old", ALICE, "x")
    assert AgentFiles(catalog, "h.twin").inbox() == []


def test_principal_address_is_shown_but_not_delivered_to(legacy: Mail, catalog: Path) -> None:
    """A principal's address is shown unchanged, even if contested, and recovery does not deliver to it."""
    write_document(catalog, FORM_A, form_a("id-1"))
    sent = AgentFiles(catalog, ALICE)
    legacy.send(ALICE, "h.bob", "x")
    (row,) = sent.rows()
    record = {**row, "to": "h.twin", "toKind": "principal"}
    del record["toAddress"]
    sent.put(f"messages/{row['filename']}.json", record)
    tip = sent.put_node({**sent.chain()[0][1], "rowDigest": sha(canonical(record))})
    (sent.directory("commits") / f"{sent.head()['tip']}.json").unlink()
    sent.put_head(tip=tip)

    (shown,) = legacy.sent(ALICE).messages
    assert (shown.to, shown.to_kind, shown.to_address) == ("h.twin", "principal", messages.mail.UNSET)
    sent.put_pending({**record, "filename": OLD})
    with pytest.raises(PendingStuck, match="is a principal address"):
        legacy.send(ALICE, "h.bob", "y")


@pytest.mark.parametrize(
    ("name", "document"),
    [
        (FORM_A, {**form_a("x"), "schema": "v9"}),
        (FORM_A, {**form_a("x"), "more": 1}),
        (FORM_A, form_a("a b")),
        (FORM_A, b"{"),
        (FORM_A, b""),
        (FORM_B, {**form_b("x"), "schema": "st2.catalog-legacy-id-collisions.v1"}),
        (FORM_B, {**form_b("x"), "migratedAtMs": "1"}),
        (FORM_B, form_b("")),
        (FORM_B, b'{"schema":"st2.agent-id-migration.v1","schema":"st2.agent-id-migration.v1"}'),
    ],
)  # fmt: skip
def test_unreadable_metadata_is_an_error(legacy: Mail, catalog: Path, name: str, document: object) -> None:
    """Corrupt, unknown or contradictory collision metadata fails reads, sends and migration."""
    write_document(catalog, name, document)

    for operation in (
        lambda: legacy.sent(ALICE),
        lambda: legacy.send(ALICE, "h.bob", "x"),
        legacy.migrate_ids,
    ):
        with pytest.raises(LedgerDamaged, match=r"id migration file|json is damaged|migrate-ids"):
            operation()


def test_symlinked_metadata_is_rejected(legacy: Mail, catalog: Path, tmp_path: Path) -> None:
    """A symlink at the metadata's path is not followed."""
    write_document(tmp_path, "elsewhere/x.json", form_a("id-1"))
    (catalog / ".st2").mkdir()
    (catalog / FORM_A).symlink_to(tmp_path / "elsewhere/x.json")

    with pytest.raises(LedgerDamaged, match="Too many levels"):
        legacy.sent(ALICE)


def test_no_metadata_is_written_without_a_collision(mail: Mail, catalog: Path) -> None:
    """A migration without collisions writes no metadata, and no identity is then contested."""
    declare(catalog, "h/old", host="h", identity="old")
    mail.migrate_ids()

    assert not (catalog / ".st2").exists()
    assert legacy_identities.read(mail.catalog.root) == {}
    assert isinstance(mail.sent(ALICE).coverage, Since) is False
