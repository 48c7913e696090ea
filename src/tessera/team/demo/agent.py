"""The demo's scripted coder and reviewer. They follow `script.toml`, and call no model.

`agent.py CUES` serves the Agent Client Protocol (ACP). After its edits, a coder describes itself in the file
`CUES/TITLE.json`, and waits until `CUES/TITLE.go` exists. The order of events therefore does not depend on
the machine's speed.

It runs under `python -I -S`, so it may import only the standard library.
"""

from __future__ import annotations

import json
import os
import re
import select
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any, Final

SCRIPT: Final = tomllib.loads(Path(__file__).with_name("script.toml").read_text(encoding="utf-8"))
CHECK: Final = "scripts/check"
LABEL: Final = "[scripted, no model]"
POLL_SECONDS: Final = 0.1
_MARKERS: Final = re.compile(r"^(<{7} .*|={7}|>{7} .*)\n", re.MULTILINE)
_NO_TOKENS: Final = {"totalTokens": 0, "inputTokens": 0, "outputTokens": 0}


def serve(cues: Path) -> None:
    """Serve requests on stdin and stdout until the client disconnects."""
    for line in sys.stdin:
        match json.loads(line):
            case {"id": number, "method": "initialize"}:
                _send(id=number, result={"protocolVersion": 1})
            case {"id": number, "method": "session/new"}:
                _send(id=number, result={"sessionId": "scripted"})
            case {"id": number, "method": "session/prompt", "params": {"prompt": [{"text": prompt}]}}:
                _update("usage_update", used=0, size=0, cost={"amount": 0, "currency": "USD"})
                message = _review(prompt) if prompt.startswith("# Review: ") else _work(prompt, cues)
                _update("agent_message_chunk", content={"type": "text", "text": message})
                reason = "end_turn" if message else "cancelled"
                _send(id=number, result={"stopReason": reason, "usage": _NO_TOKENS})
            case {"id": number}:
                _send(id=number, error={"code": -32601, "message": "Method not found"})


def _work(prompt: str, cues: Path) -> str:
    """Do the task in `prompt`. Return the final message, or "" if the client interrupts."""
    task = next((task for task in SCRIPT["tasks"] if f"# Your task: {task['title']}\n" in prompt), None)
    if task is None:
        return "FAILED: a scripted agent cannot do new tasks"
    step = _step(task, prompt)
    for name, text in step.get("write", {}).items():
        _edit(name, text)
    for name, text in step.get("append", {}).items():
        _edit(name, _read(name).removesuffix(text) + text)

    draft = cues / str(os.getpid())
    draft.write_text(json.dumps({"pid": os.getpid(), "taken_over": step.get("taken_over")}), encoding="utf-8")
    draft.replace(cues / f"{task['title']}.json")
    while not (cues / f"{task['title']}.go").exists():
        if select.select([sys.stdin], [], [], POLL_SECONDS)[0]:
            return ""

    tests = _run(CHECK)
    output = {"type": "content", "content": {"type": "text", "text": tests.stdout}}
    _report_call("Run the tests", "execute", output, rawInput={"command": CHECK})
    return "FAILED: the tests fail" if tests.returncode else f"{LABEL} {step['summary']}\nDONE"


def _step(task: dict[str, Any], prompt: str) -> Any:
    """Return the edits and the summary for this round of a task."""
    if conflicts := _run("git", "diff", "--name-only", "--diff-filter=U").stdout.split():
        files = {name: _MARKERS.sub("", _read(name)) for name in conflicts}
        return {"write": files, "summary": f"Keep both changes to {', '.join(conflicts)}."}
    if earlier := re.search(r"An earlier attempt failed. Its work is on the branch (\S+)\.", prompt):
        _run("git", "checkout", earlier[1], "--", ".")
        names = _run("git", "diff", "--name-only", "HEAD").stdout.split()
        return {"taken_over": names, "summary": task["summary"]}
    if "Your work needs changes" not in prompt:
        return task
    if "objection" in task and task["objection"]["comment"] in prompt:
        return task["revision"]
    return {"summary": "A script cannot act on your comments, so nothing has changed."}


def _review(prompt: str) -> str:
    """Return a verdict, which requests changes if the files match an `objection` of the script."""
    objections = [task["objection"] for task in SCRIPT["tasks"] if "objection" in task]
    comment = next(
        (objection["comment"] for objection in objections if objection["to"] in _read(objection["file"])),
        None,
    )
    verdict = {
        "review": re.findall(r'"review": "(rv_\w+)"', prompt)[-1],
        "decision": "request-changes" if comment else "approve",
        "comment": f"{LABEL} {comment or 'The script approves this change.'}",
    }
    return json.dumps(verdict)


def _edit(name: str, text: str) -> None:
    diff = {"type": "diff", "path": str(Path(name).absolute()), "oldText": _read(name), "newText": text}
    Path(name).write_text(text, encoding="utf-8")
    _report_call(f"Edit {name}", "edit", diff)


def _report_call(title: str, kind: str, content: dict[str, Any], **fields: Any) -> None:
    _update(
        "tool_call", toolCallId=title, title=title, kind=kind, status="completed", content=[content], **fields
    )


def _send(**message: Any) -> None:
    sys.stdout.write(f"{json.dumps({'jsonrpc': '2.0', **message})}\n")
    sys.stdout.flush()


def _update(update: str, **fields: Any) -> None:
    params = {"sessionId": "scripted", "update": {"sessionUpdate": update, **fields}}
    _send(method="session/update", params=params)


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(  # noqa: S603 - git and the project's tests
        command, input="", stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )


def _read(name: str) -> str:
    return Path(name).read_text(encoding="utf-8") if Path(name).exists() else ""


if __name__ == "__main__":
    serve(Path(sys.argv[1]))
