"""After only `tessera team`, the user decides in a real lead's terminal, and its model cannot."""

import json
import re
import sys
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path

import pytest

import tessera
from tessera.core.documents.agent_files import program as tessera_program
from tessera.core.system.identity import user_name
from tests.support.reviews import COMMIT, park_for_review
from tests.system.agents import tool_calls
from tests.system.agents.homes import Home
from tests.system.agents.scripts import Call, Say, say
from tests.system.agents.terminals import Terminal

DIALOG = r"requests your input|Field 1/"
PROMPT = r"Do you want to proceed|Permission required|Would you like to run"
BYPASS = "claude --dangerously-skip-permissions"
SETTINGS = (".claude.json", "api/.codex/config.toml", "api/.opencode/opencode.json")


def slow(*cases):
    return [pytest.param(case, marks=pytest.mark.slow) for case in cases]


class Lead:
    """A lead in a terminal, in a repository with a task that waits for a permission."""

    def __init__(self, model, stack):
        self._numbers = count()
        self.model = model
        self.home = stack.enter_context(closing(Home(model, default_codex=True)))
        self.home.env["IS_SANDBOX"] = "1"  # allows root to bypass permissions
        self.home.configure(".claude/settings.json", skipDangerousModePermissionPrompt=True)
        self.home.write(".gitconfig", "[user]\nname = User\nemail = user@example.org\n")
        self.home.run("git", "commit", "--allow-empty", "-m", "Start")
        self.home.run("tessera", "team", "--yes")
        self.store = stack.enter_context(tessera.open(self.home.project / ".git/tessera/tessera.db"))
        self.terminal = stack.enter_context(closing(Terminal(self.home, plain=True)))
        self.store.define_queue("held")
        self.store.enqueue(queue="held", kind="k", brief={}, task_id="t")
        token = self.store.claim("held", "team").fencing_token
        schema = {"enum": ["allow", "refuse"]}
        self.store.park("t", token, "May it run make?", input_schema=schema, purpose="permission")
        self.question_id = self.store.questions("t").questions[0].question_id

    def start(self, command):
        name = command.split()[0]
        self.terminal.enter(command + " --port 0" * (name == "opencode"))
        self.terminal.until_ready(name)
        if name == "claude":
            self.terminal.wait(lambda: "-claude-" in self.home.run("tessera", "status"), "the MCP server")

    def turn(self, *calls, by_wake=False):
        """Start a turn that makes these calls. Return a function that waits for the last one's result."""
        name = f"turn {next(self._numbers)} in {self.home.path.name}"
        results = []

        def script():
            for call in calls:
                result = yield call
            results.append(result)
            yield Say(f"Ended {name}")

        def result():
            self.terminal.until(f"Ended {name}")
            self.terminal.wait(lambda: "to interrupt" not in self.terminal.screen(), "the turn to end")
            return results[0]

        self.model.script = script
        if by_wake:
            self.terminal.wait(self._has_endpoint, "the wake service to know the lead")
            self.home.run("tessera", "wake", "send", "api", "-m", f"Begin {name}")
        else:
            self.terminal.enter(f"Begin {name}")
        self.terminal.wait(lambda: self.model.conversation(name), "the turn to begin")
        return result

    def ask(self, question_id=None):
        return self.turn(Call("answer", {"question_id": question_id or self.question_id}))

    def _has_endpoint(self):
        is_running = self.home.path.joinpath("run/tessera-wake/wake.sock").exists()
        return is_running and "api" in self.home.run("tessera", "wake", "endpoints")

    def answer(self):
        asked = self.store.question(self.question_id)
        return asked.answer, asked.answered_by

    def report_modes(self):
        """Replace the MCP server with one that reports the mode."""
        source = Path(__file__).with_name("mode_server.py").read_text()
        server = self.home.write("mode-server", f"#!{sys.executable}\n{source}")
        server.chmod(0o700)
        for name in SETTINGS:
            self.home.write(name, (self.home.path / name).read_text().replace(tessera_program(), str(server)))

    def mode(self, *calls, confirms=(), by_wake=False):
        """Return the mode that a call of `tell` sees, after the user has confirmed these dialogs."""
        result = self.turn(*calls, Call("tell", {"task_id": "t", "text": "Go"}), by_wake=by_wake)
        for dialog in confirms:
            self.terminal.close_dialog("Enter", dialog)
        return json.loads(re.search("read-only: (True|False)", result())[1].lower())


@pytest.fixture
def lead(model):
    with ExitStack() as stack:
        yield Lead(model, stack)


@pytest.mark.parametrize("command", ["claude", "codex", *slow(BYPASS, "codex with an automatic reviewer")])
def test_the_user_dismisses_one_dialog_and_requests_changes_in_another(lead, command):
    if "reviewer" in command:
        settings = lead.home.path / ".codex/config.toml"
        settings.write_text(f'approvals_reviewer = "auto_review"\n{settings.read_text()}')
        command = "codex"
    lead.start(command)
    result = lead.ask()
    assert "May it run make?" in lead.terminal.until(DIALOG)
    # Codex submits its first choice on Enter.
    lead.terminal.close_dialog("Enter" if command.startswith("codex") else "Escape", DIALOG)
    assert "Nothing was answered" in result()
    assert lead.answer() == (None, None)

    question_id = park_for_review(lead.store, "code", "fix")
    result = lead.ask(question_id)
    screen = lead.terminal.until(DIALOG)
    assert f"Review {COMMIT[:12]} (4 files, +903 -5): Fix the parser" in screen
    assert "Summary: " in screen
    if command.startswith("claude"):
        assert f"[Cut. See all: tessera answer {question_id}]" in screen
        lead.terminal.press_until("Right", "◯ approve")
        lead.terminal.press_until("Down", "\u276f ◯ approve")
        lead.terminal.press_until("Down", "\u276f ◯ reject")
        lead.terminal.press_until("Down", "\u276f ◯ request-changes")
        lead.terminal.press_until("Space", "▸ request-changes")
        lead.terminal.press_until("Down", "\u276f Comment")
    else:
        assert "Files: src/parser.py" in screen
        assert "-    header = lines[0]" in screen
        lead.terminal.press_until("4", "Field 2/2")
    lead.terminal.type("Make it smaller")
    lead.terminal.until("Make it smaller")
    if command.startswith("claude"):
        lead.terminal.press_until("Enter", "\u276f Accept")
    lead.terminal.close_dialog("Enter", "\u276f Accept|Field 2/2")

    assert "The user has answered" in result()
    asked = lead.store.question(question_id)
    assert (asked.answer["decision"], asked.answer["comment"]) == ("request-changes", "Make it smaller")
    assert asked.answered_by == f"{user_name()} (tessera dialog)"


@pytest.mark.parametrize("command", slow("claude", "opencode"))
def test_without_a_dialog_the_user_enters_the_command_in_the_prompt(lead, command):
    lead.start(command)
    result = lead.ask()
    if command == "claude":
        lead.terminal.close_dialog("Escape", DIALOG)
    entered = re.search("`! (.*?)`", result())[1].replace("ANSWER", "allow")
    assert lead.answer() == (None, None)
    lead.model.script = say("Noted.")
    lead.terminal.press("!")
    lead.terminal.enter(f" {entered}")

    lead.terminal.wait(lambda: lead.answer() == ("allow", user_name()), "the answer")


@pytest.mark.parametrize("command", slow("codex -a never", "codex --yolo"))
def test_codex_has_no_rule_so_the_user_answers_in_a_terminal(lead, command):
    lead.start(command)
    assert f"{lead.question_id} ANSWER` in a terminal" in lead.ask()()
    lead.turn(tool_calls.shell("codex", f"{tessera_program()} answer {lead.question_id} allow"))()

    assert lead.answer() == (None, None)


@pytest.mark.parametrize("command", slow("claude -p", "codex exec", "opencode run"))
def test_a_single_run_gets_the_command(lead, command):
    def script():
        yield Say((yield Call("answer", {"question_id": lead.question_id})))

    lead.model.script = script

    assert f"{lead.question_id} ANSWER` in a terminal" in lead.home.run(*command.split(), "Ask them.")


@pytest.mark.parametrize("command", ["claude", *slow("codex", "opencode", BYPASS)])
def test_the_model_cannot_run_the_command_unasked(lead, command):
    name = command.split()[0]
    words = f"{tessera_program()} answer {lead.question_id} allow"
    lead.start(command)
    if name == "codex":
        refusal = lead.turn(tool_calls.shell(name, words))()
        assert re.search("cannot write to the store|only the user can answer", refusal)
    lead.turn(tool_calls.run(name, words))
    screen = lead.terminal.until(PROMPT)

    assert name != "claude" or "Bash(*tessera *answer *)" in screen
    assert lead.answer() == (None, None)


@pytest.mark.slow
def test_claude_codes_plan_mode(lead):
    lead.report_modes()
    lead.start("claude")
    assert not lead.mode()
    for mode in ("manual mode", "accept edits", "plan mode"):
        lead.terminal.press_until("BTab", f"{mode} on")
    assert lead.mode(confirms=["Do you want to proceed"])
    assert not lead.mode(Call("ExitPlanMode"), confirms=["Exit plan mode"])
    assert lead.mode(Call("EnterPlanMode"), confirms=["Do you want to proceed"])
    lead.terminal.press_until("BTab", "auto mode on")
    assert not lead.mode(by_wake=True)
    for mode in ("manual mode", "accept edits", "plan mode"):
        lead.terminal.press_until("BTab", f"{mode} on")
    assert lead.mode(confirms=["Do you want to proceed"], by_wake=True)


@pytest.mark.slow
def test_codexs_plan_mode(lead):
    lead.report_modes()
    lead.start("codex")
    assert not lead.mode()
    lead.terminal.press_until("BTab", r"Plan mode \(")
    assert lead.mode(by_wake=True)
    assert lead.mode()
    lead.terminal.press_until("BTab", r"\A(?![\s\S]*Plan mode \()")
    assert not lead.mode()


@pytest.mark.parametrize("command", slow("codex -s read-only", "codex --yolo"))
def test_codexs_sandbox(lead, command):
    lead.report_modes()
    lead.start(command)

    assert lead.mode() == ("read-only" in command)


@pytest.mark.slow
def test_opencodes_plan_agent(lead):
    lead.report_modes()
    lead.start("opencode")
    lead.terminal.press_until("Tab", "Plan ·")
    assert lead.mode()
    lead.terminal.press_until("Tab", "Build ·")
    assert not lead.mode()


@pytest.mark.slow
def test_the_user_allows_a_file_from_outside_the_checkout(lead):
    mock = lead.home.write("mock.png", "image")
    lead.start("claude")
    arguments = {"text": "Compare the page", "worktree": "read", "files": [str(mock)], "effort": "low"}
    result = lead.turn(Call("delegate", arguments))

    assert str(mock) in lead.terminal.until(DIALOG)
    lead.model.script = say("It matches.")
    lead.terminal.press_until("Right", "◯ allow")
    lead.terminal.press_until("Down", "\u276f ◯ allow")
    lead.terminal.press_until("Space", "▸ allow")
    lead.terminal.press_until("Down", "\u276f Accept")
    lead.terminal.close_dialog("Enter", DIALOG)

    assert f"Attached:\n> {mock}" in result()
    lead.terminal.wait(lambda: lead.model.conversation("# Attached files"), "the agent to start")
    assert lead.model.conversation("# Attached files")[0].document["output_config"]["effort"] == "low"
