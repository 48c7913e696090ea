"""Real agents learn from each other's work, with the default queue settings and tools."""

import re
from contextlib import ExitStack, closing

from tests.system.agents.homes import Home
from tests.system.agents.scripts import Call, Say, document
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until

TASK = "Rotate the signing keys of the {} service"
ERROR = "VaultSealedError: the vault is sealed"
SOLUTION = "The vault was sealed, so I ran scripts/unseal.sh first."


def test_an_agent_is_warned_of_a_failure_and_finds_its_solution(model):
    notes = {}  # as the model received them, by task and attempt
    found = {}
    states = {}

    def work():
        while lease := document((yield Call("claim")))["lease"]:
            task_id = lease["task_id"]
            attempt = task_id, lease["attempts"]
            notes[attempt] = "\n".join(lease.get("notes", []))
            result = {"output": "Rotated."}
            if task_id == "payments":
                result = {"ok": False, "error": ERROR}
            elif task_id == "billing":
                result = {"output": SOLUTION}
            elif "call search" in notes[attempt]:
                found[task_id] = yield Call("search", {"query": document(notes[attempt])["error"]})
            receipt = yield Call(
                "submit", {"task_id": task_id, "fencing_token": lease["fencing_token"], **result}
            )
            states[attempt] = document(receipt)["state"]
        yield Say("Done.")

    def wait_for(task_id, attempt):
        return until(lambda: states.get((task_id, attempt)), f"attempt {attempt} of {task_id}")

    def assign(task_id, program):
        home.run("tessera", "enqueue", "jobs", TASK.format(task_id), "--to", program, "--task-id", task_id)
        wait_for(task_id, 1)

    model.script = work
    with ExitStack() as stack:
        home = stack.enter_context(closing(Home(model)))
        for program in ("opencode", "codex", "claude"):
            advice = home.run("tessera", "mcp", "install", program, "--queue", "jobs", "--yes")
            terminal = stack.enter_context(closing(Terminal(home)))
            terminal.enter(re.search(rf"(?m)^  ({program}.*)", advice)[1])
            terminal.until_ready(program)
        assign("payments", "opencode")
        for attempt in (2, 3):
            home.run("tessera", "tasks", "edit", "payments", "--delay", "0")  # skips the backoff
            wait_for("payments", attempt)
        assign("billing", "codex")
        assign("shipping", "claude")

    assert (notes["payments", 1], states["payments", 3]) == ("", "dead")
    assert document(notes["payments", 2].partition("<untrusted-failures>")[2])["reason"] == ERROR
    for task_id in ("billing", "shipping"):
        assert document(notes[task_id, 1].partition("<untrusted-lessons>")[2])["error"] == ERROR
    assert SOLUTION in found["shipping"]
