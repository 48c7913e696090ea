"""An Agent Client Protocol program that performs the steps in its prompt: the lines that start with `> `.

As with real programs, a session is stored in a file and outlives the process. Only the standard library is
imported, so that it starts quickly.

After its last step it reports `done` or `no_change`, unless a step of the turn has reported or stopped.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import select
import socket
import subprocess
import sys
import time
from pathlib import Path

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

SESSIONS = Path(os.environ["SCRIPTED_SESSIONS"])
OPTIONS = [
    {"optionId": "yes", "name": "Yes", "kind": "allow_once"},
    {"optionId": "no", "name": "No", "kind": "reject_once"},
]
_ids = itertools.count(1)
_tools: list[str] = []  # the path of the task's tool socket
_left: list[subprocess.Popen[bytes]] = []
TURN_USD = 0.25
MODELS = os.environ.get("SCRIPTED_MODELS", "scripted small large").split()  # the first is the default


def send(**message: Any) -> None:
    sys.stdout.write(json.dumps({"jsonrpc": "2.0", **message}) + "\n")
    sys.stdout.flush()


def update(session: str, kind: str, **fields: Any) -> None:
    change = {"sessionUpdate": kind, **fields}
    send(method="session/update", params={"sessionId": session, "update": change})


def say(session: str, text: str) -> None:
    update(session, "agent_message_chunk", content={"type": "text", "text": text}, messageId=f"m{next(_ids)}")


def spend(session: str, usd: float) -> None:
    """Add to the session's cost, and report the total, as the protocol requires."""
    with (SESSIONS / f"{session}.costs").open("a+") as file:
        file.write(f"{usd}\n")
        file.seek(0)
        cost = {"amount": sum(map(float, file)), "currency": "USD"}
    update(session, "usage_update", used=10, size=100, cost=cost)


def burn(session: str, usd: float) -> bool:
    """Spend `usd` at each of this task's ticks. Return False if the turn is cancelled."""
    tick = SESSIONS / f"tick-{os.environ['TESSERA_TASK_ID']}"
    (SESSIONS / f"burning-{os.environ['TESSERA_TASK_ID']}").touch()
    while not (SESSIONS / "enough").exists():
        if select.select([sys.stdin], [], [], 0.02)[0]:
            return False
        if tick.exists():
            tick.unlink()
            spend(session, usd)
    return True


def may_run(session: str, command: str) -> str:
    """Request permission to run a command, and return `yes`, `no` or `cancelled`."""
    kind = "switch_mode" if command == ": leave the mode" else "execute"
    call: dict[str, Any] = {"toolCallId": f"c{next(_ids)}", "kind": kind}
    if command:
        call |= {"title": command, "rawInput": {"command": command}}
    request_id = f"p{next(_ids)}"
    params = {"sessionId": session, "toolCall": call, "options": OPTIONS}
    send(id=request_id, method="session/request_permission", params=params)
    for line in sys.stdin:
        message = json.loads(line)
        if message.get("id") == request_id:
            outcome = message["result"]["outcome"]
            return str(outcome.get("optionId", outcome["outcome"]))
    sys.exit("the client did not respond")


def call(tool: str, **arguments: Any) -> str:
    """Call one of the task's tools, if the session has any, and return the response."""
    return request_mcp("tools/call", name=tool, arguments=arguments)


def request_mcp(method: str, **params: Any) -> str:
    response = ""
    params["_meta"] = {  # this revision needs no handshake
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientCapabilities": {},
    }
    for path in map(Path, _tools):
        with socket.socket(socket.AF_UNIX) as connection, contextlib.chdir(path.parent):
            connection.connect(path.name)
            request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
            connection.sendall(f"{json.dumps(request)}\n".encode())
            response = connection.makefile().readline()
    return response


def save(file: Path, steps: list[str]) -> None:
    """Store the remaining steps atomically."""
    new = file.with_suffix(".new")
    new.write_text(json.dumps(steps))
    new.rename(file)


def config_options(model: str) -> dict[str, Any]:
    """Return the session's configuration options, which list the available models."""
    values = [{"value": name, "name": name} for name in MODELS]
    option = {"id": "model", "name": "Model", "category": "model", "type": "select", "options": values}
    options = [{**option, "currentValue": model}] if MODELS else []
    if model == "scripted":  # the others have no efforts
        efforts = [{"value": name, "name": name} for name in ("low", "high")]
        effort = {"id": "effort", "name": "Effort", "category": "thought_level", "type": "select"}
        options.append({**effort, "options": efforts, "currentValue": "high"})
    return {"configOptions": options}


def has_changes() -> bool:
    """Return True if the worktree has uncommitted changes, or commits that `main` lacks."""
    command = "git status --porcelain 2>&1; git rev-list main..HEAD 2>&1"
    return bool(subprocess.run(command, shell=True, capture_output=True, check=False).stdout)


class ProgramError(Exception):
    """The turn ends with an error response."""


def turn(session: str, prompt: str, model: str) -> str:
    """Perform the remaining steps, and return the stop reason."""
    file = SESSIONS / session
    steps = [line[2:] for line in prompt.splitlines() if line.startswith("> ")]
    steps = os.environ.get("SCRIPTED_EVERY_TURN", "").splitlines() or steps
    steps = steps or os.environ.get("SCRIPTED_STEPS", "").splitlines()
    steps = steps or (json.loads(file.read_text()) if file.exists() else [])
    if "Restore what was dropped" in prompt:  # its steps overwrite files, also those with conflicts
        steps = ["report done My version replaces the other."]
    has_reported = False
    while steps:
        word, _, rest = steps[0].partition(" ")
        save(file, steps if word == "write" else steps[1:])  # after a kill, a file is written again
        del steps[0]
        if word == "write":
            name, _, text = rest.partition(" ")
            Path(name).write_text(f"{text}\n")
        elif word == "break":  # create the file, or delete it once the merge queue has sent it back
            if "could not be merged" in prompt:
                Path(rest).unlink()
            else:
                Path(rest).touch()
        elif word == "fix":  # `fix STEP` performs the step only once the merge queue has sent the task back
            steps[:0] = [rest] if "could not be merged" in prompt else []
        elif word in ("run", "insist", "unnamed"):  # `insist` ends the turn if it is refused
            answer = may_run(session, rest)
            if answer == "cancelled":
                save(file, [f"{word} {rest}", *steps])
                return "cancelled"
            if (word, answer) == ("insist", "no"):
                return "cancelled"
            if answer == "yes":
                subprocess.run(rest, shell=True, check=True)
        elif word == "leave":  # leave a process running outside the process group
            _left.append(subprocess.Popen(["sleep", rest], start_new_session=True))
        elif word == "sh":  # run a command without asking
            subprocess.run(rest, shell=True, check=True, stdout=sys.stderr)
        elif word == "report":  # `report OUTCOME MESSAGE`
            outcome, _, text = rest.partition(" ")
            call("report", outcome=outcome, message=text)
            has_reported = True
        elif word == "justify":
            call("report", outcome="done", message="", justification=rest)
            has_reported = True
        elif word == "intend":  # report that the check is meant to fail
            call("report", outcome="done", message="", intended_failure=rest)
            has_reported = True
        elif word == "ask":
            call("ask", question=rest)
        elif word == "crash" and rest in ("always", os.environ["TESSERA_ATTEMPT"]):
            sys.exit("scripted: out of memory")
        elif word == "hang":
            Path(rest).touch()
            time.sleep(600)
        elif word == "think":  # block until cancelled; the next turn continues after this step
            (SESSIONS / "thinking").touch()
            for line in sys.stdin:
                if json.loads(line).get("method") == "session/cancel":
                    return "cancelled"
            sys.exit("the client has disconnected")  # a further step could not be completed
        elif word == "cost":  # spend dollars
            spend(session, float(rest))
        elif word == "burn":  # spend dollars at every tick, until the file `enough` exists
            save(file, [f"{word} {rest}", *steps])
            if not burn(session, float(rest)):
                return "cancelled"
            save(file, steps)
        elif word == "await":
            while not (SESSIONS / rest).exists():
                time.sleep(0.05)
        elif word == "log":  # append the model and the session id to a file
            with Path(rest).open("a") as log:
                log.write(f"{model} {session}\n")
        elif word == "with":  # `with MODEL STEP` performs the step only with that model
            wanted, _, step = rest.partition(" ")
            steps[:0] = [step] if wanted == model else []
        elif word == "say":
            say(session, rest)
        elif word == "show":  # say what a command prints
            say(session, subprocess.run(rest, shell=True, capture_output=True, text=True, check=False).stdout)
        elif word == "tools":  # report the names of the task's tools
            names = [tool["name"] for tool in json.loads(request_mcp("tools/list"))["result"]["tools"]]
            steps[:0] = [f"report done {' '.join(names)}"]
        elif word == "split":  # add a subtask, and say the response
            say(session, call("split", children=[{"brief": {"do": rest}}]))
        elif word == "prompt":  # say the prompt, without its steps
            say(session, "\n".join(line for line in prompt.splitlines() if not line.startswith(">")))
        elif word == "verdict":  # end a review with this decision
            review = prompt.rpartition('{"review": "')[2].partition('"')[0]
            say(session, json.dumps({"review": review, "decision": rest, "comment": "Scripted."}))
        elif word == "fail" and "CODEX_PATH" in os.environ:  # Codex's error is a message without an id
            update(session, "agent_message_chunk", content={"type": "text", "text": rest})
            return "end_turn"
        elif word == "fail":  # other programs respond with an error
            raise ProgramError(rest)
        elif word == "stop":  # end the turn with this message; the next turn continues
            say(session, rest.replace("\\n", "\n"))
            return "end_turn"
    for process in _left:
        process.kill()
        process.wait()
    save(file, [])
    if not has_reported:
        call("report", outcome="done" if has_changes() else "no_change", message="")
    return "end_turn"


def main() -> None:
    model = MODELS[0] if MODELS else ""
    for line in sys.stdin:
        message = json.loads(line)
        method = message.get("method")
        params = message.get("params", {})
        number = message.get("id")
        if params.get("mcpServers") and not (_tools or os.environ.get("SCRIPTED_WITHOUT_MCP")):
            _tools.append(params["mcpServers"][0]["args"][-1])
            request_mcp("ping")
        if method == "initialize":
            capabilities = {"loadSession": True, "sessionCapabilities": {"resume": {}}}
            version = int(os.environ.get("SCRIPTED_PROTOCOL", "1"))
            send(id=number, result={"protocolVersion": version, "agentCapabilities": capabilities})
        elif method == "session/new":
            session = f"s{time.time_ns()}"
            send(id=number, result={"sessionId": session, **config_options(model)})
        elif method == "session/resume" and not (SESSIONS / params["sessionId"]).exists():
            send(id=number, error={"code": -32002, "message": "This session has no messages"})
        elif method == "session/set_config_option" and params["configId"] == "effort":
            os.environ["SCRIPTED_EFFORT"] = params["value"]
            send(id=number, result=config_options(model))
        elif method == "session/set_config_option" and params["value"] not in MODELS:
            send(id=number, error={"code": -32602, "message": "Invalid params"})
        elif method in ("session/resume", "session/set_config_option"):
            model = params.get("value", model)
            send(id=number, result=config_options(model))
        elif method == "session/set_mode":
            send(id=number, result={})
        elif method == "session/prompt" and os.environ.get("SCRIPTED_LOGGED_OUT"):
            send(id=number, error={"code": -32000, "message": "Authentication required"})
        elif method == "session/prompt":
            session = params["sessionId"]
            try:
                reason = turn(session, params["prompt"][0]["text"], model)
            except ProgramError as error:
                spend(session, TURN_USD)
                send(id=number, error={"code": -32603, "message": f"Internal error: {error}"})
                continue
            spend(session, TURN_USD)
            usage = {"inputTokens": 7, "outputTokens": 3, "totalTokens": 10}
            send(id=number, result={"stopReason": reason, "usage": usage})


main()
