"""The agent catalog: declarations, movable addresses, stable ids and name resolution."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tessera import messages
from tessera.core.errors import InvalidRequest, InvalidState, NotFound
from tessera.core.runtime import real_runtime
from tessera.messages import AgentId, Mail
from tessera.messages.errors import AmbiguousAgent, LedgerDamaged
from tests.messages.catalog_helpers import ALICE, BOB, CAROL, AgentFiles, declare, snapshot


def test_add_agent_creates_its_files(catalog: Path) -> None:
    """A new agent gets a lowercase UUIDv7 and empty mailboxes, in an owner-only catalog."""
    with messages.open(catalog, runtime=real_runtime()) as mail:
        agent = mail.add_agent("dev3.ci.builder", name="The builder").agent
    home = catalog / "agents" / "dev3" / "ci.builder"

    assert re.fullmatch(
        r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", agent.id or ""
    )
    assert json.loads((home / "agent.json").read_text()) == {
        "id": agent.id,
        "host": "dev3",
        "identity": "ci.builder",
        "address": "ci.builder",
        "name": "The builder",
        "retired": False,
    }
    assert sorted(path.name for path in (home / "resources").iterdir()) == ["archive", "inbox"]
    assert catalog.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize(
    "address",
    ["h", "h.", ".a", "h..a", "H.a", "h.a/b", "h.-a", "h.a-", "../x.y", "h.a\n", "h." + "a" * 64],
)
def test_invalid_addresses_are_rejected(mail: Mail, address: str) -> None:
    """An address must have the form HOST.ADDRESS."""
    with pytest.raises(InvalidRequest):
        mail.add_agent(address)


@pytest.mark.parametrize("id", ["", "a b", "a/b", "a\\b", ".a", "a.", "a..b", "é", "x" * 256, "a\n"])
def test_invalid_ids_are_rejected(mail: Mail, id: str) -> None:
    """An id is 1 to 255 printable ASCII characters that cannot form a path."""
    if id:
        with pytest.raises(InvalidRequest):
            mail.add_agent("h.new", id=id)
    with pytest.raises(NotFound):
        mail.find(AgentId(id))


def test_conflicting_adds_and_moves_are_rejected(mail: Mail) -> None:
    """Addresses and ids are unique, and an agent cannot change host or move once retired."""
    alice = mail.find(ALICE).agent.known_id
    with pytest.raises(InvalidState, match=f"the address h.alice is already used by agent {alice}"):
        mail.add_agent(ALICE)
    with pytest.raises(InvalidState, match="is already in use"):
        mail.add_agent("h.new", id=alice)
    with pytest.raises(InvalidState, match=r"h\.bob is"):
        mail.move_agent(ALICE, BOB)
    with pytest.raises(InvalidRequest, match="cannot move off host 'h'"):
        mail.move_agent(ALICE, "g.alice")
    mail.retire_agent(CAROL)
    with pytest.raises(InvalidState, match="is retired"):
        mail.move_agent(CAROL, "h.back")


def test_a_move_and_a_retirement_keep_id_and_mail(mail: Mail, alice: AgentFiles) -> None:
    """The id, directory, mail and history are kept, and the old address is freed immediately."""
    before = mail.find(ALICE)
    mail.send(ALICE, BOB, "hello")
    mail.move_agent(ALICE, "h.alpha")
    moved = mail.find("h.alpha")
    with pytest.raises(NotFound):
        mail.find(ALICE)
    mail.retire_agent("h.alpha")
    successor = mail.add_agent("h.alpha")

    assert (moved.agent.id, moved.place) == (before.agent.id, before.place)
    assert mail.find("h.alpha") == successor
    assert mail.find(AgentId(before.agent.known_id)).agent.bus_address is None
    assert len(mail.sent(AgentId(before.agent.known_id)).messages) == 1
    assert mail.sent("h.alpha").messages == []
    assert mail.retire_agent(AgentId(before.agent.known_id)).agent.retired


def test_retired_agent_resolves_until_its_address_is_reused(mail: Mail) -> None:
    """A retired agent is found by its last address until another agent takes it."""
    retired = mail.retire_agent(CAROL)
    assert mail.find(CAROL) == retired
    successor = mail.add_agent(CAROL)

    assert mail.find(CAROL) == successor
    assert successor.place != retired.place


def test_ambiguous_name_lists_both_candidates(mail: Mail) -> None:
    """A name is ambiguous if it exists on two hosts or can be split in two ways."""
    other = mail.add_agent("g.alice")
    with pytest.raises(AmbiguousAgent) as raised:
        mail.find("alice")
    assert mail.find(ALICE).agent.known_id in raised.value.detail
    assert other.agent.known_id in raised.value.detail

    declare(Path(mail.catalog.path), "x.y/z", id="split-1", host="x.y", identity="z")
    declare(Path(mail.catalog.path), "x/y.z", id="split-2", host="x", identity="y.z")
    with pytest.raises(AmbiguousAgent, match=r"matches 2 agents: split-2 .*, split-1 "):
        mail.find("x.y.z")
    assert mail.find("bob") == mail.find(BOB)


def test_ids_addresses_and_names_are_not_interchangeable(mail: Mail) -> None:
    """An id does not resolve as an address or vice versa, and a display name never resolves."""
    mail.add_agent("h.new", name="zoe")
    for wanted in (mail.find(ALICE).agent.known_id, "zoe", AgentId(ALICE), "h.alice ", "H.ALICE", "h..alice"):
        with pytest.raises(NotFound):
            mail.find(wanted)


@pytest.mark.parametrize(
    "declaration",
    ["{", "[]", '{"host":"h"}', '{"host":"h","identity":"x","id":1}', '{"host":"h","identity":"../x"}',
     '{"host":"h","identity":"x","more":1}', '{"host":"h","host":"h","identity":"x"}',
     '{"host":"h","identity":"x","retired":1}', '{"host":"h","identity":"x","name":"a\\nb"}',
     '{"host":"H","identity":"x"}', '{"host":"h","identity":"x","id":"a b"}',
     '{"host":"h","identity":"x","address":"X"}'],
)  # fmt: skip
def test_invalid_declaration_is_reported(mail: Mail, catalog: Path, declaration: str) -> None:
    """Not-found errors mention the unreadable file, and other agents are unaffected."""
    declare(catalog, "h/broken")
    (catalog / "agents" / "h" / "broken" / "agent.json").write_text(declaration)

    assert len(mail.agents().faults) == 1
    assert mail.find(ALICE)
    with pytest.raises(NotFound, match=r"1 agent file\(s\) cannot be read, including: reading .*h/broken"):
        mail.find("h.broken")


def test_symlinks_are_not_followed(mail: Mail, catalog: Path, tmp_path: Path) -> None:
    """A symlink in place of a host directory, agent directory or mailbox is not followed."""
    outside = tmp_path / "outside"
    declare(tmp_path, "../outside", id="evil", host="h", identity="evil")
    (catalog / "agents" / "h" / "evil").symlink_to(outside)
    (catalog / "agents" / "g").symlink_to(catalog / "agents" / "h")
    box = catalog / "agents" / "h" / "bob" / "resources" / "inbox"
    box.rmdir()
    box.symlink_to(outside)
    before = snapshot(outside)

    assert [subject.agent.identity for subject in mail.agents().subjects] == ["alice", "bob", "carol"]
    with pytest.raises(messages.mail.LedgerDamaged):
        mail.ls(BOB)
    with pytest.raises(Exception, match="may not have been sent"):
        mail.send(ALICE, BOB, "x")
    assert snapshot(outside) == before


def test_missing_catalog_has_no_agents(tmp_path: Path) -> None:
    """A lookup does not create the catalog, and a file at the catalog's path is an error."""
    with messages.open(tmp_path / "none") as mail, pytest.raises(NotFound, match="no catalog"):
        mail.find(ALICE)
    assert not (tmp_path / "none").exists()
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(LedgerDamaged, match="cannot be opened: Not a directory"):
        messages.open(tmp_path / "file")


def test_add_succeeds_after_an_interrupted_add(mail: Mail, catalog: Path) -> None:
    """Directories left without a declaration are reused."""
    (catalog / "agents" / "h" / "new" / "resources" / "inbox").mkdir(parents=True)

    assert mail.add_agent("h.new").place == "agents/h/new"
    assert mail.send(ALICE, "h.new", "x")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_declaration_may_use_windows_encodings(mail: Mail, catalog: Path, encoding: str) -> None:
    """A byte order mark and CRLF line endings are accepted."""
    declare(catalog, "h/new")
    declaration = '{"host": "h",\r\n "identity": "new", "name": "Jürgen"}\r\n'
    (catalog / "agents" / "h" / "new" / "agent.json").write_bytes(declaration.encode(encoding))

    assert mail.find("h.new").agent.name == "Jürgen"
