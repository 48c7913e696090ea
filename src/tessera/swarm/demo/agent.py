"""The demo's scripted agent and reviewer. They follow `script.toml`, and call no model.

`agent.py work SECONDS` serves the Agent Client Protocol (ACP). `agent.py review SECONDS` reads a review
prompt on stdin and prints a verdict. `SECONDS` is the pause after each step.

It runs under `python -I -S`, so it may import only the standard library.
"""

from __future__ import annotations

import itertools
import json
import re
import subprocess
import sys
import threading
import tomllib
from pathlib import Path
from string import Template
from typing import Any, Final

SCRIPT: Final = tomllib.loads(Path(__file__).with_name("script.toml").read_text(encoding="utf-8"))
CHECK: Final = "scripts/check"
LABEL: Final = "[scripted, no model]"
_MARKERS: Final = re.compile(r"^(<{7} .*|={7}|>{7} .*)\n", re.MULTILINE)
_ids = itertools.count(1)


class Agent:
    """A fake coding agent for the demo, which makes the edits listed in `script.toml`.

    Each instance serves one Agent Client Protocol session, and keeps no state between prompts.
    """

    def __init__(self, tools: list[str], pause_seconds: float) -> None:
        """Create a session. `tools` is the command line of the MCP server with the task's tools."""
        self._tools = tools
        self._pause_seconds = pause_seconds

    def work(self, prompt: str) -> None:
        """Make the edits that the demo's `script.toml` lists for the task described in `prompt`."""
        task = next((task for task in SCRIPT["tasks"] if f"# Your task: {task['title']}\n" in prompt), None)
        if task is None:
            self._say("This task is not in the script.\nFAILED: a scripted agent cannot do new tasks")
            return
        answer = re.search(r"^  Answer: (\w+)$", prompt, re.MULTILINE)
        if "question" in task and answer is None:
            self._ask(task["question"], list(task["answers"]))
            return
        values = task.get("answers", {}).get(answer and answer[1], {})
        if conflicts := _run("git", "diff", "--name-only", "--diff-filter=U").stdout.split():
            self._say(f"Another task has changed {', '.join(conflicts)} too. I will keep both changes.")
            files = {name: _MARKERS.sub("", _read(name)) for name in conflicts}
            summary = f"Resolve the conflict in {', '.join(conflicts)} by keeping both changes."
        else:
            if "Your work needs changes" in prompt:
                task = task.get("revision", {})
                if all(
                    Path(name).exists() for name in task.get("write", {})
                ):  # these are a person's comments
                    task = {"summary": "A script cannot act on your comments, so nothing has changed."}
            self._say(f"The answer is {answer[1]}." if answer else "I will edit the files and run the tests.")
            files = {name: Template(text).substitute(values) for name, text in task.get("write", {}).items()}
            for name, text in task.get("append", {}).items():
                files[name] = _read(name).removesuffix(text) + text
            summary = Template(task["summary"]).substitute(values)
        outcome = "done" if self._change(files) else "gave_up"
        self._call(
            "report",
            outcome=outcome,
            message=f"{LABEL} {summary if outcome == 'done' else 'The tests fail.'}",
        )
        self._say(summary)

    def _change(self, files: dict[str, str]) -> bool:
        """Write files and run the tests. Return True if they pass."""
        for done, (name, text) in enumerate(files.items(), start=1):
            diff = {
                "type": "diff",
                "path": str(Path(name).absolute()),
                "oldText": _read(name),
                "newText": text,
            }
            Path(name).write_text(text, encoding="utf-8")
            self._report_progress(done, len(files) + 1)
            self._report_call(f"Edit {name}", "edit", content=[diff])
        tests = _run(CHECK)
        output = [{"type": "content", "content": {"type": "text", "text": tests.stdout}}]
        result = {"rawInput": {"command": CHECK}, "rawOutput": {"exit_code": tests.returncode}}
        self._report_call("Run the tests", "execute", content=output, **result)
        return tests.returncode == 0

    def _ask(self, question: str, answers: list[str]) -> None:
        """Ask a person a multiple-choice question. The task then waits for the answer."""
        self._say("The task leaves a choice open. I will check the README first.")
        self._report_call("Read README.md", "read", locations=[{"path": str(Path("README.md").absolute())}])
        self._say("The README does not decide it, so I will ask.")
        self._call("park", reason=question, input_schema={"enum": answers})

    def _call(self, tool: str, **arguments: Any) -> None:
        call = {"name": tool, "arguments": arguments}
        request = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
        response = _run(*self._tools, stdin=f"{json.dumps(request)}\n").stdout
        if json.loads(response).get("result", {"isError": True}).get("isError"):
            self._say(f"{response}FAILED: could not call `{tool}`")

    def _say(self, text: str) -> None:
        content = {"type": "text", "text": f"{LABEL} {text}"}
        _update("agent_message_chunk", content=content, messageId=f"message-{next(_ids)}")
        _pause(self._pause_seconds)

    def _report_call(self, title: str, kind: str, **fields: Any) -> None:
        _update(
            "tool_call", toolCallId=f"call-{next(_ids)}", title=title, kind=kind, status="completed", **fields
        )
        _pause(self._pause_seconds)

    def _report_progress(self, done: int, steps: int) -> None:
        statuses = ["completed"] * done + ["pending"] * (steps - done)
        _update(
            "plan", entries=[{"content": "Step", "priority": "medium", "status": one} for one in statuses]
        )


def serve(pause_seconds: float) -> None:
    """Serve Agent Client Protocol requests on stdin and stdout until the client disconnects."""
    agent = Agent([], pause_seconds)
    for line in sys.stdin:
        match json.loads(line):
            case {"id": number, "method": "initialize"}:
                _send(id=number, result={"protocolVersion": 1})
            case {"id": number, "method": "session/new", "params": {"mcpServers": [server]}}:
                agent = Agent([server["command"], *server["args"]], pause_seconds)
                _send(id=number, result={"sessionId": "scripted"})
            case {"id": number, "method": "session/prompt", "params": {"prompt": [{"text": prompt}]}}:
                _update("usage_update", used=0, size=0, cost={"amount": 0, "currency": "USD"})
                agent.work(prompt)
                _send(id=number, result={"stopReason": "end_turn"})
            case {"id": number}:
                _send(id=number, error={"code": -32601, "message": "Method not found"})


def review(pause_seconds: float) -> None:
    """Read a review prompt from stdin and print a verdict as JSON.

    Request changes if the prompt matches an `objection` in `script.toml`. Otherwise approve.
    """
    prompt = sys.stdin.read()
    objections = [task["objection"] for task in SCRIPT["tasks"] if "objection" in task]
    comment = next((objection["comment"] for objection in objections if objection["to"] in prompt), None)
    verdict = {
        "review": re.findall(r'"review": "(rv_\w+)"', prompt)[-1],
        "decision": "request-changes" if comment else "approve",
        "comment": f"{LABEL} {comment or 'The script approves this change.'}",
    }
    _pause(pause_seconds)
    sys.stdout.write(f"{json.dumps(verdict)}\n")


def _send(**message: Any) -> None:
    sys.stdout.write(f"{json.dumps({'jsonrpc': '2.0', **message})}\n")
    sys.stdout.flush()


def _update(update: str, **fields: Any) -> None:
    params = {"sessionId": "scripted", "update": {"sessionUpdate": update, **fields}}
    _send(method="session/update", params=params)


def _run(*command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(  # noqa: S603 - git, the project's tests and the task's tools
        command, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )


def _read(name: str) -> str:
    return Path(name).read_text(encoding="utf-8") if Path(name).exists() else ""


def _pause(seconds: float) -> None:
    threading.Event().wait(seconds)


if __name__ == "__main__":
    {"work": serve, "review": review}[sys.argv[1]](float(sys.argv[2]))
