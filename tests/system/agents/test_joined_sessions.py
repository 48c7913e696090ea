"""Real agents stay reachable under their names: in the background, in an editor, resumed, and in a turn."""

import json
import re
import threading
from contextlib import ExitStack, closing

import pytest

import tessera
from tessera.wake import paths
from tessera.wake.client import Client
from tessera.wake.presence import Member, Presence
from tessera.wake.protocol import INTERRUPT_METADATA
from tests.system.agents.editors import CodexEditor
from tests.system.agents.homes import Home
from tests.system.agents.scripts import Call, Say, document
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until

RESUME = {"claude": "--resume", "codex": "resume", "opencode": "--session"}


def work():
    while lease := document((yield Call("claim")))["lease"]:
        yield Call("submit", {name: lease[name] for name in ("task_id", "fencing_token")})
    yield Say("Done.")


class Project:
    """A repository that is set up for one program. Its agents are identified by their numbers."""

    def __init__(self, model, stack, program):
        model.script = work
        self.stack = stack
        self.program = program
        self.home = stack.enter_context(closing(Home(model)))
        advice = self.home.run("tessera", "mcp", "install", program, "--queue", "jobs", "--yes")
        self.command = re.search(rf"(?m)^  ({program}.*)", advice)[1]
        self.store = stack.enter_context(tessera.open(self.home.project / ".git/tessera/tessera.db"))
        self.wakes = Client(paths.socket_path(self.home.env))

    def start(self, arguments=""):
        terminal = self.stack.enter_context(closing(Terminal(self.home)))
        terminal.enter(f"{self.command} {arguments}")
        terminal.until_ready(self.program)
        return terminal

    def members(self):
        found = Presence(paths.state_directory(self.home.env)).running(Member)
        return {int(each.name.rpartition("-")[2]): each for each in found}

    def member(self, number, condition=lambda member: member.endpoint_id and member.activity == "idle"):
        def matching():
            member = self.members().get(number)
            return member if member and condition(member) else None

        try:
            return until(matching, f"agent {number}")
        except AssertionError as error:
            raise AssertionError(self.members()) from error

    def finish_task(self, number):
        """Have an agent woken for a task that only it can claim, and return its conversation."""
        task_id = self.store.enqueue(queue="jobs", kind="k", brief={}, recipient=self.member(number).name)
        self.member(number, lambda _: self.store.task(task_id).state == "done")
        until(self._is_at_rest, "the end of the turn")  # a member's state can predate the turn
        return self.member(number).conversation

    def _is_at_rest(self):
        return all(each["status"] != "busy" for each in self.wakes.call("sessions")["sessions"])

    def send(self, member, text, **options):
        fields = {"client_id": "test", "sender_repo": "api", "target_repo": "api", **options}
        sent = self.wakes.call(
            "send", **fields, idempotency_key=text, body=text, endpoint_id=member.endpoint_id
        )
        return lambda: self.wakes.call("message", message_id=sent["message_id"])["message"]["state"]


@pytest.fixture
def project(model, program):
    with ExitStack() as stack:
        yield Project(model, stack, program)


@pytest.mark.parametrize("program", ["claude"])
@pytest.mark.parametrize("is_used", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_claude_code_works_in_the_background_under_its_name(project, is_used):
    terminal = project.start()
    before = project.finish_task(1) if is_used else project.member(1).conversation
    terminal.press("Left")
    project.member(1, lambda member: member.conversation != before)
    terminal.press("Escape")
    project.finish_task(1)
    project.home.run("claude", "--bg", "Hello", "--allowedTools", "mcp__tessera")
    project.finish_task(2)

    assert list(project.members()) == [1, 2]
    project.home.run("tessera", "wake", "doctor")


@pytest.mark.parametrize("program", ["codex"])
def test_each_of_an_editors_conversations_is_an_agent(project):
    editor = project.stack.enter_context(closing(CodexEditor(project.home)))
    editor.prompt(editor.open(project.home.temporary), "Hello")
    threads = []
    for number in (1, 2):
        threads.append(editor.open(project.home.project))
        editor.prompt(threads[-1], "Hello")
        project.member(number)

    assert [project.finish_task(number) for number in (1, 2)] == threads
    assert len(project.wakes.call("endpoints")["endpoints"]) == 2


@pytest.mark.slow
@pytest.mark.parametrize("program", ["codex"])
def test_an_editors_conversation_asks_for_a_first_message_and_then_needs_no_tool_call(project, model):
    editor = project.stack.enter_context(closing(CodexEditor(project.home)))
    thread = editor.open(project.home.project)
    project.member(1, lambda member: "first message" in str(member.problem))
    model.script = lambda: iter([Say("Hello.")])
    editor.prompt(thread, "Hello")
    project.member(1)
    model.script = work

    assert project.finish_task(1) == thread


@pytest.mark.parametrize("program", RESUME)
def test_an_interrupt_arrives_within_the_turn_and_a_wake_after_it(project, model, program):
    is_working = threading.Event()
    may_continue = threading.Event()
    project.stack.callback(may_continue.set)

    def long_turn():
        yield Call("peers")
        is_working.set()
        may_continue.wait()
        yield Call("peers")

    project.start()
    project.finish_task(1)  # before any prompt of the user's
    member = project.member(1)
    model.script = long_turn
    project.send(member, "Work.")
    until(is_working.is_set, "the turn")
    model.script = work
    ordinary = project.send(member, "Can wait.")
    urgent = project.send(member, "Cannot wait.", metadata=INTERRUPT_METADATA)
    until(lambda: urgent() != "pending", "the interrupt")
    assert ordinary() == "pending"
    seen = len(model.turns)
    may_continue.set()
    until(lambda: ordinary() == urgent() == "acknowledged", "both to arrive")

    following = json.dumps(model.turns[seen].document)
    assert ("Cannot wait." in following, "Can wait." in following) == (True, False)


@pytest.mark.slow
@pytest.mark.parametrize("program", RESUME)
def test_names_and_detachment_last_through_resuming_and_clearing(project, program):
    terminals = []
    conversations = {}
    for number in (1, 2):
        terminals.append(project.start())
        conversations[number] = project.finish_task(number)
    assert conversations[1] != conversations[2]
    name = project.member(1).name
    project.home.run("tessera", "wake", "detach", name, "--keep-mail")
    for terminal in terminals:
        terminal.kill()
    for number in (2, 1):
        terminal = project.start(f"{RESUME[program]} {conversations[number]}")
        assert project.member(number, lambda member: member.endpoint_id).conversation == conversations[number]
    assert project.finish_task(2) == conversations[2]

    terminal.enter("/new" if program == "opencode" else "/clear")
    if program == "opencode":
        terminal.until("Ask anything")
        terminal.enter("Hello")
    cleared = project.member(1, lambda member: member.conversation != conversations[1] and member.endpoint_id)
    assert not cleared.serves("jobs")
    state = project.send(cleared, "You have mail.")
    until(lambda: state() == "acknowledged", "the wake")
    project.home.run("tessera", "wake", "detach", name, "--undo")
    assert project.finish_task(1) == cleared.conversation


@pytest.mark.slow
@pytest.mark.parametrize("program", ["claude", "codex"])
def test_resuming_within_a_session_changes_its_name(project):
    first = project.start()
    conversation = project.finish_task(1)
    second = project.start()
    project.finish_task(2)
    first.leave()
    second.until("Done")
    second.enter(f"/resume {conversation}")

    assert project.finish_task(1) == conversation
    assert list(project.members()) == [1]


@pytest.mark.slow
@pytest.mark.parametrize("program", ["opencode"])
def test_opencode_without_a_port_says_how_to_start_it(project):
    advised = project.command
    project.command = "opencode"
    project.start()

    assert not project.member(1, lambda member: advised in str(member.problem)).serves("jobs")
    assert advised in project.home.run("tessera", "status")
    assert project.home.run("git", "status", "--short") == ""
    project.home.run("tessera", "mcp", "install", "opencode", "--remove", "--yes")
    assert not (project.home.project / ".opencode/opencode.json").exists()


@pytest.mark.slow
@pytest.mark.parametrize("program", ["claude"])
def test_a_background_session_still_holds_an_interrupt_for_approval(project, model):
    project.home.env["IS_SANDBOX"] = "1"  # allows the flag for root
    project.home.configure(".claude/settings.json", skipDangerousModePermissionPrompt=True)
    project.home.run("claude", "--bg", "Hello", "--dangerously-skip-permissions")
    project.send(project.member(1), "Needs approval.", metadata=INTERRUPT_METADATA)
    project.member(1, lambda member: "crossSessionInbound" in str(member.problem))

    assert model.times_seen("Needs approval.") == 0
