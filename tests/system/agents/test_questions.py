"""The permission requests of the real agent programs, without a sandbox."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Script, Steps
from tests.system.agents.tool_calls import run, write
from tests.system.agents.waiting import until
from tests.system.agents.wire import Request

pytestmark = pytest.mark.slow

RULES = ("execute python3 -m pytest *", "execute git add *", "execute git commit *")
ORDINARY = (
    "ls -la && git status --short",
    "cat > test_a.py <<'EOF'\ndef test_a():\n    assert 1 == 2\nEOF",
    "grep -rn assert --include='*.py' . | head",
    "python3 -m pytest -p no:cacheprovider 2>&1 | tail -5",
    "sed -i 's/1 == 2/2 == 2/' test_a.py",
    "python3 -m pytest -p no:cacheprovider test_a.py -q 2>&1",
    "git add test_a.py && git commit -m \"$(cat <<'EOF'\nAdd a test\nEOF\n)\"",
)


@pytest.fixture
def outside() -> Iterator[Path]:
    """A directory that is not in /tmp, where Codex writes without asking."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        yield Path(directory)


def assert_recorded(store: tessera.Tessera, task_id: str) -> None:
    """Check that the transcript has the conversation in order, whichever way the program reports it."""
    entries = iter(store.transcript(task_id, limit=1_000).entries)
    for kind, text in (
        ("prompt", "Add a test."),
        ("command", ORDINARY[2]),
        ("output", "test_a.py:2:    assert 1 == 2"),
        ("exit", "exit code 0"),
        ("tool", "inside.txt"),
        ("tool", "Halfway."),
        ("command", "cp inside.txt copy.txt"),
        ("permission", "allowed"),
        ("permission", "refused"),
        ("message", "Finished."),
    ):
        assert any(entry.kind == kind and text in entry.text for entry in entries), (kind, text)


@pytest.mark.parametrize("program", ["claude", "codex", "opencode"])
def test_only_unusual_requests_need_a_person(home: Home, model: Model, outside: Path, program: str) -> None:
    """Prompt answers continue the same lease, and the agent finishes its task after a refusal."""
    allowed = outside / "allowed.txt"
    refused = outside / "refused.txt"

    def script_for(request: Request) -> Script:
        directory = re.findall(r"git worktree of your own: (\S+),", "\n".join(request.prompts))[-1]

        def script() -> Steps:
            if "A person has refused" not in "\n".join(request.prompts):
                for command in ORDINARY:
                    yield run(program, command)
                yield write(program, f"{directory}/inside.txt")
                yield Call("note", {"text": "Halfway."})
                yield run(program, "cp inside.txt copy.txt")
                yield write(program, str(allowed))
                yield write(program, str(refused))
            yield Say("Finished.\nDONE")

        return script

    model.script_for = script_for
    home.run(
        "git", "-c", "user.name=T", "-c", "user.email=t@example.org", "commit", "--allow-empty", "-m", "Begin"
    )
    home.run("tessera", "queues", "define", program)
    home.run("tessera", "enqueue", program, "code", '{"do": "Add a test."}', "--task-id", program)
    rules = (f"--allow={rule}" for rule in RULES)
    options = ("--worker", "w", "--agent", program, "--once", "--no-sandbox", "--answer-wait", "600", *rules)
    worker = home.start("tessera", "work", program, *options)
    with tessera.open(str(home.project / "tessera.db")) as store:

        def answer_until_done() -> bool:
            for question in store.questions(program, open=True).questions:
                store.answer(question.question_id, "refuse" if refused.name in question.question else "allow")
            return worker.poll() is not None

        until(answer_until_done, "the worker to finish", 400)
        asked = [question.question.splitlines()[0] for question in store.questions(program).questions]
        assert asked == [
            "May the agent run this? cp inside.txt copy.txt",
            f"May the agent edit this? {allowed}",
            f"May the agent edit this? {refused}",
        ]
        assert_recorded(store, program)
        (result,) = store.results(program)
        assert (result.output["answer"], store.task(program).attempts) == ("Finished.", 1)
        assert {"copy.txt", "inside.txt", "test_a.py"} <= set(result.output["files"])
    assert (allowed.exists(), refused.exists()) == (True, False)
