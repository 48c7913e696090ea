"""The real Claude Code leads the real Codex and opencode."""

import re
from contextlib import ExitStack, closing

from tests.system.agents.homes import Home
from tests.system.agents.scripts import Call, Say, document
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until

GOAL = "Have the others check these modules, let Codex review their findings, and then report to me."


def lead():
    checks = []
    for module, to in {"tax": "opencode", "cart": "", "mail": ""}.items():
        response = yield Call("delegate", {"text": f"Check {module}.py", "to": to})
        checks.append(re.search(r"delegated-\w+", response)[0])
    yield Call("delegate", {"text": "Review the findings", "to": "Codex", "after": checks})
    yield Say("Waiting.")


def work():
    while lease := document((yield Call("claim")))["lease"]:
        held = {name: lease[name] for name in ("task_id", "fencing_token")}
        yield Call("submit", {**held, "output": f"Saw {len(lease['dependencies'])} findings."})
    yield Say("Done.")


def test_a_lead_delegates_and_is_woken_once(model):
    reports = []
    wakes_of_lead = set()

    def report():
        reports.append((yield Call("status")))
        yield Say("Here is the report.")

    def script_for(request):
        if not any(GOAL in prompt for prompt in request.prompts):
            return work
        wakes_of_lead.update(re.findall(r"\[Tessera wake (\w+)", " ".join(request.prompts)))
        return report if wakes_of_lead else lead

    model.script_for = script_for
    with ExitStack() as stack:
        home = stack.enter_context(closing(Home(model)))
        for program in ("opencode", "codex", "claude"):
            advice = home.run("tessera", "mcp", "install", program, "--queue", "jobs", "--yes")
            terminal = stack.enter_context(closing(Terminal(home)))
            terminal.enter(re.search(rf"(?m)^  ({program}.*)", advice)[1])
            terminal.until_ready(program)
        terminal.enter(GOAL)
        text = until(lambda: reports, "the lead's report")[0]

    assert re.search(r"Check tax.py \| done by \S+-opencode-1", text)
    assert re.search(r"Review the findings \| done by \S+-codex-1:\n> Saw 3 findings", text)
    assert len(wakes_of_lead) == 1
