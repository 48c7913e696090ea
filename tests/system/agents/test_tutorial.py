"""The README's quick start and the team tutorial work as printed, with the real Claude Code and Codex."""

import json
import re
from contextlib import ExitStack, closing

from tests.system.agents.homes import ROOT, Home
from tests.system.agents.scripts import Call, Say, document
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until
from tests.system.pages.comparison import matches
from tests.system.pages.examples import examples_in, transcripts_in
from tests.system.pages.terminal import run_in_terminal

ANSWERS = {
    "What changed in the last commit?": "It adds the tax rate.",
    "What does this repository do?": "It calculates prices for a web shop.",
    "Check tax.py for bugs": "The tax is rounded twice, so totals can be a cent too high.",
    "Check cart.py for bugs": "I found no bugs.",
}


def work():
    while lease := document((yield Call("claim")))["lease"]:
        held = {name: lease[name] for name in ("task_id", "fencing_token")}
        (answer,) = (answer for task, answer in ANSWERS.items() if task in str(lease["brief"]))
        yield Call("submit", {**held, "output": answer})
    yield Say("Done.")


def delegate():
    for module in ("tax.py", "cart.py"):
        yield Call("delegate", {"text": f"Check {module} for bugs", "to": "codex"})
    yield Say("Waiting.")


def set_up_and_start(page, program, terminal):
    """Type the page's two commands for an agent program."""
    terminal.enter(re.search(rf"(?m)^    (tessera mcp install {program}[^#\n]*)", page)[1].strip())
    terminal.until("Make these changes")
    terminal.press("y", "Enter")
    terminal.until("This repository is set up")
    terminal.enter(re.search(rf"(?m)^    ({program}.*)", page)[1])
    terminal.until_ready(program)


def test_the_readme_quick_start(model):
    page = (ROOT / "README.md").read_text()
    (enqueue,) = examples_in(page)
    model.script = work
    model.script_for = None
    with closing(Home(model)) as home, closing(Terminal(home)) as terminal:
        (home.path / ".config/gita/repos.csv").unlink()
        set_up_and_start(page, "claude", terminal)

        assert home.run("bash", "-c", enqueue.code, seconds=400) == "It adds the tax rate.\n"
        assert json.loads(home.run("tessera", "results", "jobs", "--json"))["worker"].endswith("api-claude-1")


def test_the_team_tutorial(model):
    page = (ROOT / "docs/tutorials/team.md").read_text()
    goal = re.search(r"(?m)^> (.*)", page)[1]
    status, enqueue, results = transcripts_in(page)
    reports = []

    def report():
        reports.append((yield Call("status")))
        yield Say("Here is the report.")

    def script_for(request):
        prompts = " ".join(request.prompts)
        if goal not in prompts:
            return work
        return report if "[Tessera wake" in prompts else delegate

    def run(example):
        env = home.env | {"PAGER": "cat", "COLUMNS": "200"}
        printed = run_in_terminal(["bash", "-c", example.code], home.project, env)
        return re.sub(r"\S+\.api-", "laptop.api-", printed).replace(str(home.path), "/home/you")

    model.script_for = script_for
    with ExitStack() as stack:
        home = stack.enter_context(closing(Home(model)))
        for program in ("codex", "claude"):
            terminal = stack.enter_context(closing(Terminal(home)))
            set_up_and_start(page, program, terminal)
        until(lambda: matches(status.output, run(status)), "the status to show both agents")
        assert matches(enqueue.output, run(enqueue))

        terminal.enter(goal)
        until(lambda: "rounded twice" in str(reports) and "no bugs" in str(reports), "the lead's report")
        assert matches(results.output, run(results))
