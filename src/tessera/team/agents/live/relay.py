"""The relay: a process that lets the worker talk to a sandboxed interactive agent.

The relay is the first process in the sandbox. It starts the agent program, reports the agent's activity to
the worker, and passes the worker's prompts to the agent.

The worker does not contact the agent directly, because the agent's files, sockets, ports and process ids are
valid only inside the sandbox, and the agent can forge them. Instead the worker sends requests to the relay as
lines of JSON, and treats the responses as untrusted (see `relay_client.py`).
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path
from typing import Annotated

import msgspec

from tessera.core.system.socket_paths import socket_address
from tessera.team.agents.live.activity import Event
from tessera.team.agents.live.inbox import Inbox
from tessera.wake.sessions.session import Status

_Name = Annotated[str, msgspec.Meta(max_length=200)]


class Poll(msgspec.Struct, frozen=True, tag=True):
    """A request from the worker to its helper process in the sandbox, for the agent's activity.

    The response is a `Report`. The helper needs the terminal's state but cannot read it, so the worker
    supplies it in the `screen_*` fields.
    """

    search: bool
    screen_title: str
    screen_is_drawn: bool

    def title(self) -> str:
        """Return the terminal title that the agent program has set."""
        return self.screen_title

    def is_drawn(self) -> bool:
        """Return True if the agent program has drawn its UI (more than one line of text is visible)."""
        return self.screen_is_drawn


class Deliver(msgspec.Struct, frozen=True, tag=True):
    """The worker's request to send a prompt to the agent.

    The response is null on success, or the reason for the failure.
    """

    wake: str
    message: str


class Report(msgspec.Struct, frozen=True):
    """A sandboxed agent's status, messages and usage, sent from the sandbox to the worker.

    The agent could forge a report. The names, token counts and cost therefore have limits, which protect the
    worker and the store.
    """

    status: Status
    conversation: _Name
    wakes: set[str]
    final_message: str
    error: str
    error_code: str
    last_tool: str
    model: _Name
    tokens: Annotated[dict[_Name, Annotated[int, msgspec.Meta(ge=0, le=10**15)]], msgspec.Meta(max_length=32)]
    usd: Annotated[float, msgspec.Meta(ge=0, le=10**9)] | None
    events: list[Event] = []


def main(address: str, output: str, program: str, *command: str) -> int:
    """Run the agent's `command` and answer the worker's requests on the Unix socket `address`.

    Return the command's exit code.
    """
    for number in (signal.SIGINT, signal.SIGQUIT):  # these keys are meant for the program
        signal.signal(number, lambda *_: None)
    worker = socket.socket(socket.AF_UNIX)
    with socket_address(address) as alias:
        worker.connect(alias)
    inbox = Inbox(program, Path(output), os.getpid())
    try:
        process = subprocess.Popen(command)  # noqa: S603
    except OSError as error:
        sys.stderr.write(f"cannot run {command[0]} in the sandbox: {error.strerror}\n")
        return 127
    threading.Thread(target=_serve, args=[worker, inbox, process], daemon=True).start()
    code = process.wait()
    return code if code >= 0 else 128 - code


def _serve(worker: socket.socket, inbox: Inbox, process: subprocess.Popen[bytes]) -> None:
    """Answer the worker's requests until it disconnects, then kill the now unsupervised agent."""
    decoder = msgspec.json.Decoder(Poll | Deliver)
    try:
        for line in worker.makefile("rb"):
            response: object
            match decoder.decode(line):
                case Poll() as poll:
                    activity = inbox.poll(poll, poll.search)
                    plain = {"tokens": dict(activity.tokens), "events": activity.events.take()}
                    response = Report(**vars(activity) | plain)
                case Deliver(wake, message):
                    response = inbox.deliver(wake, message)
            worker.sendall(msgspec.json.encode(response) + b"\n")
    finally:
        process.kill()


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
