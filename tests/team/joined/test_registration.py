"""Joined sessions of a stand-in for Claude Code, with the real wake service. Tests step their servers."""

import json
import time
from contextlib import closing

import psutil
import pytest
from msgspec.structs import replace

from tessera.core.runtime import real_runtime
from tessera.messages import Mail
from tessera.team.joined import joining
from tessera.team.joined.conversation import Host
from tessera.team.joined.joined_session import Team
from tessera.team.joined.programs.claude import Claude
from tessera.team.waking.rules import recipients
from tessera.wake import protocol
from tessera.wake.presence import Member, Presence, Process, store_id
from tessera.wake.processes import started
from tessera.wake.sessions import codex
from tests.wake.conftest import daemon, until  # noqa: F401
from tests.wake.fake_sessions import received, start_session  # noqa: F401

# ruff: noqa: F811 - the fixtures are imported
pytestmark = pytest.mark.costly


class Server(joining.Joining):
    """The MCP server of the session `program`."""

    def __init__(self, program, host, team):
        super().__init__(host, team)
        self.program = program

    @property
    def own(self):
        return self.session("")

    def change(self, **fields):
        self.program.change(**fields)
        self.step()

    def received(self):
        return received(self.program.home, self.own.conversation())


@pytest.fixture
def presence(daemon):
    return Presence(daemon.directory / "state")


@pytest.fixture
def join(daemon, start_session, presence, store, monkeypatch):
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", daemon.env["CLAUDE_CONFIG_DIR"])

    def join(conversation, presence=presence, **fields):
        program = start_session(conversation)
        pid = program.process.pid
        agent = Claude(psutil.Process(pid))
        host = Host(agent, Process(pid, started(pid)), "store", daemon.client, presence, real_runtime())
        server = Server(program, host, Team(["q"], "store", lambda _: store, mail, "pc.c-", "/api", int))
        server.change(**fields)
        return server

    with closing(Mail(daemon.directory / "mail")) as mail:
        yield join


def names(presence):
    return {each.conversation: each.name for each in presence.running(Member)}


def test_a_conversation_moves_to_the_background_with_its_name_and_its_waiting_wakes(join, presence, daemon):
    first = join("old", status="busy")
    daemon.send("waiting")
    first.change(parkedJobId="new")
    spare = join("spare", kind="bg", spare=True)
    moved = join("new-1", kind="bg", jobId="new")
    for _ in range(joining.UNLISTED_PASSES_MAX + 1):
        first.step()
        spare.step()

    assert names(presence) == {"new-1": "pc.c-1"}
    assert (first.threads(), first.own.activity("old"), first.own.wake("k", "Hi")) == ([], "moved", False)
    assert moved.own.earlier_conversations() == ["old"]
    until(moved.received, "the wake")
    moved.change(sessionId="cleared")
    assert (names(presence), moved.own.earlier_conversations()) == ({"cleared": "pc.c-1"}, [])


def test_a_background_session_that_has_not_joined_is_not_woken(start_session, daemon):
    start_session("old").change(parkedJobId="new")
    start_session("new").change(kind="bg", jobId="new")

    assert [each["trouble"] for each in daemon.client.call("sessions")["sessions"]] == ["in_background"]
    assert "moved to the background" in daemon.run("doctor", code=1).stdout


@pytest.mark.parametrize("field", ["sessionId", "cwd", "pid", "kind", "messagingSocketPath"])
def test_an_unrecognized_session_reports_itself_with_its_version(join, presence, field):
    server = join("a", version="9.9.9", **{field: None})
    for _ in range(joining.UNLISTED_PASSES_MAX):
        server.step()

    (member,) = presence.running(Member)
    assert "9.9.9" in member.problem.reason
    assert not member.serves("q")


def test_a_single_run_is_listed_only_once_it_calls_a_tool(join, presence):
    server = join("a", entrypoint="sdk-cli")
    for _ in range(joining.UNLISTED_PASSES_MAX):
        server.step()

    assert names(presence) == {}
    assert not server.own.member.problem.needs_user


def test_names_follow_conversations_that_are_resumed_in_reverse_order(join, presence):
    for server in [join("a"), join("b")]:
        server.program.end()
    first = join("picker-1")
    second = join("picker-2")
    first.change(sessionId="b")
    second.change(sessionId="a")
    assert names(presence) == {"a": "pc.c-1", "b": "pc.c-2"}
    first.program.end()
    second.program.end()

    assert [join(each).own.name for each in "ba"] == ["pc.c-2", "pc.c-1"]


@pytest.mark.parametrize(
    ("own_tools", "newcomers_tools", "gets_it_back"),
    [
        ([], [], True),
        (["delegate"], ["claim"], True),
        (["claim"], ["claim"], False),
        (["delegate"], ["send_mail"], False),
    ],
)
def test_a_name_stays_with_the_conversation_that_needs_it_more(
    join, own_tools, newcomers_tools, gets_it_back
):
    lead = join("lead")
    for tool in own_tools:
        lead.own.note_call(tool)
    lead.program.end()
    newcomer = join("newcomer")
    for tool in newcomers_tools:
        newcomer.own.note_call(tool)
    assert newcomer.own.name == "pc.c-1"
    resumed = join("lead")
    newcomer.own.note_call("delegate")
    resumed.step()

    winner, loser = (resumed, newcomer) if gets_it_back else (newcomer, resumed)
    assert (winner.own.name, loser.own.name, loser.own.mailbox.address) == ("pc.c-1", "pc.c-2", "pc.c-2")


def test_two_homes_on_one_store_get_different_names(join, daemon):
    servers = [join("a"), join("b", Presence(daemon.directory / "other"))]

    assert [each.own.name for each in servers] == ["pc.c-1", "pc.c-2"]


def test_only_a_plain_detach_stops_all_wakes(join, daemon):
    server = join("a")
    daemon.run("detach", "pc.c-1", "--keep-mail")
    assert server.own.wake("first", "You have mail.")
    daemon.run("detach", "pc.c-1")

    assert not server.own.wake("second", "You have mail.")
    assert "new conversation" in daemon.run("detach", "pc.c-1", "--undo", code=1).stderr


def test_wake_commands_take_a_short_name(join, daemon, presence):
    members = [join(conversation).own.member for conversation in "ab"]
    endpoint_id = members[1].endpoint_id
    daemon.env["TESSERA_STORE"] = url = str(daemon.directory / "team.db")
    assert "no repository" in daemon.run("send", "c-2", "-m", "From another team", code=1).stderr
    for member in members:
        presence.save(replace(member, store=store_id(url)))

    daemon.run("send", "c-2", "-m", "By name")
    daemon.run("send", "api", "--endpoint", "c-2", "-m", "By repository")
    daemon.run("alias", "reviewer", "--endpoint", "c-2")
    daemon.run("send", "reviewer", "-m", "By alias")
    assert [each["endpoint_id"] for each in daemon.client.call("history")["messages"]] == [endpoint_id] * 3
    assert "pc.c-1, pc.c-2" in daemon.run("detach", "claude", code=1).stderr
    daemon.run("detach", "c-2", "--keep-mail")
    assert [each.name for each in presence.running(Member) if each.is_mail_only] == ["pc.c-2"]


@pytest.mark.parametrize("flags", [[], ["--keep-mail"]])
def test_mail_but_no_tasks_lasts_until_it_is_undone(join, daemon, store, flags):
    server = join("a")
    response = json.loads(daemon.run("detach", "pc.c-1", "--json", *flags).stdout)
    assert (response["state"], response["pending"]) == ("detached", 0)
    store.enqueue(queue="q", kind="k", brief={})
    server.change(sessionId="cleared")
    server.program.end()
    server = join("cleared")
    assert (server.own.member.activity, daemon.client.call("history")["messages"]) == ("detached", [])
    assert server.own.wake("mail", "You have mail.")
    until(server.received, "the wake for mail")
    daemon.run("detach", "pc.c-1", "--undo")

    until(lambda: server.step() or len(server.received()) == 2, "the wake for the task")
    assert "no running agent" in daemon.run("detach", "nobody", "--undo", code=1).stderr


def test_a_detached_session_is_never_chosen_and_its_successor_takes_tasks(join, daemon):
    detached = join("a")
    other = join("b").own.member.endpoint_id
    file = daemon.register("file", {"path": str(daemon.directory / "file")})
    responses = [
        daemon.run("detach", detached.own.member.endpoint_id, "--keep-mail", "--json").stdout,
        daemon.run("detach", file["endpoint_id"], "--json").stdout,
    ]
    live = daemon.client.call("endpoints", live=True)["endpoints"]

    assert responses[0] == responses[1]
    assert daemon.send("unnamed")["endpoint_id"] == other
    assert [each["endpoint_id"] for each in recipients(live, "api", "any")] == [other]
    detached.program.end()
    assert join("fresh").own.member.serves("q")


def test_an_interrupt_overtakes_a_wake_and_can_be_withdrawn(join):
    server = join("a", status="waiting")
    assert server.own.wake("ordinary", "Later.")
    assert not server.own.interrupt("ordinary", "Later.")
    for key in ("withdrawn", "urgent", "urgent"):
        assert server.own.interrupt(key, key)
    server.own.withdraw("withdrawn")
    server.change(status="busy")
    until(server.received, "the interrupt")
    server.change(status="idle")
    until(lambda: len(server.received()) == 2, "the wake")

    assert [each["priority"] for each in server.received()] == ["next", "later"]


def test_an_older_wake_service_takes_no_interrupt(join, daemon, monkeypatch):
    server = join("a", status="busy")
    monkeypatch.setattr("tessera.team.joined.joined_session.INTERRUPT", f"{protocol.INTERRUPT}_unknown")

    assert not server.own.interrupt("key", "Stop.")
    assert daemon.client.call("history")["messages"] == []


def test_a_turn_of_a_codex_that_has_crashed_is_over(tmp_path):
    transcript = tmp_path / "sessions/2020/01/01/rollout-1-t.jsonl"
    transcript.parent.mkdir(parents=True)
    transcript.write_text(
        '{"timestamp":"2020-01-01T00:00:00Z","type":"event_msg","payload":{"type":"task_started"}}'
    )

    assert [codex.recorded_status(tmp_path, "t", since) for since in (0, time.time())] == ["busy", "idle"]
