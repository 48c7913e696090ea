"""An agent program that speaks the Agent Client Protocol and does what the lines of its prompt say that begin
with `>`. A session outlives its process in a file, as with real programs. It starts quickly: nothing but the
standard library.
"""

from __future__ import annotations

import itertools
import json
import os
import select
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

SESSIONS = Path(os.environ["SCRIPTED_SESSIONS"])
OPTIONS = [
    {"optionId": "yes", "name": "Yes", "kind": "allow_once"},
    {"optionId": "no", "name": "No", "kind": "reject_once"},
]
_ids = itertools.count(1)
TURN_USD = 0.25


def send(**message: Any) -> None:
    sys.stdout.write(json.dumps({"jsonrpc": "2.0", **message}) + "\n")
    sys.stdout.flush()


def update(session: str, kind: str, **fields: Any) -> None:
    told = {"sessionUpdate": kind, **fields}
    send(method="session/update", params={"sessionId": session, "update": told})


def say(session: str, text: str) -> None:
    update(session, "agent_message_chunk", content={"type": "text", "text": text}, messageId=f"m{next(_ids)}")


def spend(session: str, usd: float) -> None:
    """The protocol tells what the whole session has cost."""
    with (SESSIONS / f"{session}.costs").open("a+") as file:
        file.write(f"{usd}\n")
        file.seek(0)
        cost = {"amount": sum(map(float, file)), "currency": "USD"}
    update(session, "usage_update", used=10, size=100, cost=cost)


def may_run(session: str, command: str) -> str:
    """Ask to run a command: `yes`, `no`, or `cancelled`."""
    call = {
        "toolCallId": f"c{next(_ids)}",
        "kind": "execute",
        "title": command,
        "rawInput": {"command": command},
    }
    asked = f"p{next(_ids)}"
    params = {"sessionId": session, "toolCall": call, "options": OPTIONS}
    send(id=asked, method="session/request_permission", params=params)
    for line in sys.stdin:
        message = json.loads(line)
        if message.get("id") == asked:
            outcome = message["result"]["outcome"]
            return str(outcome.get("optionId", outcome["outcome"]))
    sys.exit("nobody answered")


def save(file: Path, steps: list[str]) -> None:
    """Write down what is left to do. A kill leaves the steps of before, or these."""
    new = file.with_suffix(".new")
    new.write_text(json.dumps(steps))
    new.rename(file)


def turn(session: str, prompt: str) -> str:
    """Do the next steps; why the turn has ended."""
    file = SESSIONS / session
    steps = [line[2:] for line in prompt.splitlines() if line.startswith("> ")]
    steps = steps or os.environ.get("SCRIPTED_STEPS", "").splitlines()
    steps = steps or (json.loads(file.read_text()) if file.exists() else [])
    while steps:
        word, _, rest = steps[0].partition(" ")
        save(file, steps if word == "write" else steps[1:])  # after a kill, a file is written again
        del steps[0]
        if word == "write":
            name, _, text = rest.partition(" ")
            Path(name).write_text(f"{text}\n")
        elif word == "break":  # the first time; later the file goes again
            if "could not be merged" in prompt:
                Path(rest).unlink()
            else:
                Path(rest).touch()
        elif word == "run":
            answer = may_run(session, rest)
            if answer == "cancelled":
                save(file, [f"{word} {rest}", *steps])
                return "cancelled"
            if answer == "yes":
                subprocess.run(rest, shell=True, check=True)
        elif word == "leave":  # a process behind, outside of the group
            subprocess.Popen(["sleep", rest], start_new_session=True)
        elif word == "crash" and rest in ("always", os.environ["TESSERA_ATTEMPT"]):
            sys.exit("scripted: out of memory")
        elif word == "hang":
            Path(rest).touch()
            time.sleep(600)
        elif word == "think":  # until somebody cancels the turn; the next one goes on behind this step
            for line in sys.stdin:
                if json.loads(line).get("method") == "session/cancel":
                    return "cancelled"
            sys.exit("nobody is there any more")  # a next step would be begun, and not come to its end
        elif word == "cost":  # so many dollars; whoever minds has a moment to cancel the turn
            spend(session, float(rest))
            if select.select([sys.stdin], [], [], 1)[0]:
                return "cancelled"
        elif word == "await":
            while not (SESSIONS / rest).exists():
                time.sleep(0.05)
        elif word == "say":
            say(session, rest)
        elif word == "fail":  # the model does not answer: these words are not the agent's
            update(session, "agent_message_chunk", content={"type": "text", "text": rest})
            return "end_turn"
        elif word == "stop":  # the turn ends with these words, and the next one goes on
            say(session, rest)
            return "end_turn"
    return "end_turn"


def main() -> None:
    for line in sys.stdin:
        message = json.loads(line)
        method, params, number = message.get("method"), message.get("params", {}), message.get("id")
        if method == "initialize":
            capabilities = {"loadSession": True, "sessionCapabilities": {"resume": {}}}
            send(id=number, result={"protocolVersion": 1, "agentCapabilities": capabilities})
        elif method == "session/new":
            session = f"s{time.time_ns()}"
            send(id=number, result={"sessionId": session})
        elif method == "session/resume" and not (SESSIONS / params["sessionId"]).exists():
            send(id=number, error={"code": -32002, "message": "Nothing was ever said in this session"})
        elif method in ("session/resume", "session/set_mode"):
            send(id=number, result={})
        elif method == "session/prompt" and os.environ.get("SCRIPTED_LOGGED_OUT"):
            send(id=number, error={"code": -32000, "message": "Authentication required"})
        elif method == "session/prompt":
            session = params["sessionId"]
            reason = turn(session, params["prompt"][0]["text"])
            spend(session, TURN_USD)
            usage = {"inputTokens": 7, "outputTokens": 3, "totalTokens": 10}
            send(id=number, result={"stopReason": reason, "usage": usage})


main()
