"""The README's quick start and the pages about teams work as printed, with the real Claude Code and Codex."""

import re
from contextlib import ExitStack, closing

import pytest

from tests.system.agents import tool_calls
from tests.system.agents.homes import ROOT, Home
from tests.system.agents.leads import TASK, WAKE
from tests.system.agents.parallel_changes import REVIEW, Features
from tests.system.agents.scripts import Call, Say, document, report, say
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until
from tests.system.pages.comparison import matches
from tests.system.pages.examples import transcripts_in
from tests.system.pages.terminal import run_in_terminal

CHANGES = {
    "CSV export": ("export.py", "Adds export_csv(), which quotes fields as RFC 4180 requires."),
    "a dark theme": ("theme.py", "Adds a dark theme."),
    "a search box": ("search.py", "Adds a search box."),
}
EXPORT_TESTS = """\
import unittest
class Export(unittest.TestCase):
    def test_header(self): __import__("export")
    def test_quotes(self): __import__("export")"""
ANSWERS = {
    "What does this repository do?": "It calculates prices for a web shop.",
    "Check tax.py for bugs": "The tax is rounded twice, so totals can be a cent too high.",
    "Check cart.py for bugs": "I found no bugs.",
}


class Reader(Features):
    """A user whose lead delegates what the typed sentence names."""

    def set_up_and_start(self, page):
        """Type the page's commands, which set up the team and start Claude Code."""
        self.terminal = self.enter_context(closing(Terminal(self.home, plain=True)))
        self.terminal.enter(re.search(r"(?m)^(?:    |\$ )(tessera team[^#\n]*)", page)[1].strip())
        self.terminal.until(r"\[y/N\]")
        self.terminal.press("y", "Enter")
        self.terminal.until("Start or restart")
        self.terminal.enter(re.search(r"(?m)^    (claude[^#\n]*)", page)[1].strip())
        self.terminal.until_ready("claude")
        self.terminal.wait(self.home.path.joinpath("run/tessera-wake/wake.sock").exists, "the MCP server")

    def _script_for(self, request):
        text = "\n".join(request.prompts)
        if REVIEW in text:
            return super()._script_for(request)
        if task := re.search(rf"(?m)^{TASK}: Add (.*)", text):
            return lambda: write(*CHANGES[task[1]])
        if TASK in text:
            return say("The rate in tax.py is 91. It should be 19.\nDONE")
        for prompt in reversed(request.prompts):
            if WAKE in prompt:
                break
            if re.search("have codex review|add csv export", prompt, re.IGNORECASE):
                return lambda: lead(prompt)
        return say("Here is the report.")


def lead(sentence):
    if "my changes" in sentence:
        yield Call("delegate", {"text": "Review my changes", "to": "codex", "worktree": "read"})
    for change in filter(sentence.__contains__, CHANGES):
        named = {"review": "codex"} if "codex" in sentence.lower() else {}
        yield Call("delegate", {"text": f"Add {change}", "worktree": "change", **named})
    yield Say("Waiting.")


def write(file, summary):
    tests = f"; echo '{EXPORT_TESTS}' > test_export.py" if file == "export.py" else ""
    yield tool_calls.shell("claude", f"echo 'X = 1' > {file}{tests}")
    yield from report("done", summary)


def sentences_in(page):
    """Return what the page tells its reader to say to the lead."""
    return re.findall(r"(?m)^> (.*)", page)


def unnumbered(text):
    """Give every agent the number 1, because any free agent may take a task."""
    return re.sub(r"\b(claude|codex)-\d\b", r"\1-1", text)


def run(home, example):
    """Run a transcript's command, and return its output with the names that the manual uses."""
    env = home.env | {"PAGER": "cat", "COLUMNS": "200"}
    printed = run_in_terminal(["bash", "-c", example.code], home.project, env)
    return re.sub(r"\S+\.api-", "laptop.api-", printed).replace(str(home.path), "/home/you")


def test_the_readme_quick_start():
    page = (ROOT / "README.md").read_text()
    (sentence,) = sentences_in(page)
    with Reader("claude") as team:
        team.set_up_and_start(page)
        team.terminal.enter(sentence)

        woken = team.wake()
        assert "It passed the check `make test`: 214 passed.\nEvidence: 2 new tests fail without it" in woken
        assert "Approved by codex, reviewer agent." in woken
        assert team.git("log", "-1", "--format=%s") == "Add CSV export"


def test_the_team_tutorial_and_the_guide_that_follows_it():
    page = (ROOT / "docs/tutorials/team.md").read_text()
    reports = re.findall(r"(?m)^    delegated-.*\n(?:    .*\n)+", page)
    _, log = transcripts_in(page)  # tests/cli/test_team.py compares the first
    with Reader("claude") as team:
        team.set_up_and_start(page)

        for number, (sentence, shown) in enumerate(zip(sentences_in(page), reports, strict=True), 1):
            team.terminal.enter(sentence)
            wake = unnumbered(team.wake(number))
            assert matches(f"...\n{shown}...", wake), wake

        subjects = [sorted(re.findall("Add .*", text)) for text in (log.output, run(team.home, log))]
        assert subjects[0] == subjects[1]
        assert len(team.wakes()) == 2

        task_id = re.search(r"(delegated-\w+) \| Add CSV export", wake)[1]
        for example in transcripts_in((ROOT / "docs/guides/team-activity.md").read_text()):
            example.code = re.sub(r"delegated-\w+", task_id, example.code)
            printed = unnumbered(run(team.home, example))
            assert matches(example.output, printed), printed


def work():
    while lease := document((yield Call("claim")))["lease"]:
        held = {name: lease[name] for name in ("task_id", "fencing_token")}
        (answer,) = (answer for task, answer in ANSWERS.items() if task in str(lease["brief"]))
        yield Call("submit", {**held, "output": answer})
    yield Say("Done.")


def delegate():
    for module in ("tax.py", "cart.py"):
        yield Call("delegate", {"text": f"Check {module} for bugs", "to": "codex-1"})
    yield Say("Waiting.")


@pytest.mark.slow
def test_the_guide_to_several_terminals(model):
    page = (ROOT / "docs/guides/agent-queue.md").read_text()
    (goal,) = sentences_in(page)
    status, enqueue, results = transcripts_in(page)

    def script_for(request):
        prompts = " ".join(request.prompts)
        if goal not in prompts:
            return work
        return say("Here is the report.") if WAKE in prompts else delegate

    model.script_for = script_for
    with ExitStack() as stack:
        home = stack.enter_context(closing(Home(model)))
        home.write(".gitconfig", "[user]\nname = User\nemail = user@example.org\n")
        home.run("git", "commit", "--allow-empty", "-m", "Start")
        home.run("tessera", "team", "--yes")
        for program in ("codex", "claude"):
            terminal = stack.enter_context(closing(Terminal(home)))
            terminal.start(program)
        until(lambda: matches(status.output, run(home, status)), "the status to show both agents")

        terminal.enter(goal)
        terminal.until("Here is the report")
        for example in (enqueue, results):
            printed = run(home, example)
            assert matches(example.output, printed), printed
