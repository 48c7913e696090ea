"""The first process in the sandbox of a live session. It starts the program, and is the worker's `Inbox`.

The program's files, sockets, ports and process ids are valid only inside the sandbox, and the agent can forge
them. So everything that uses them runs here. The worker sends requests as lines of JSON, and trusts nothing
in the responses (see `relay_client.py`).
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
from msgspec import Meta, Struct

from tessera.swarm.runners.live.events import Event
from tessera.swarm.runners.live.inbox import Inbox
from tessera.wake.sessions.session import Status

_Name = Annotated[str, Meta(max_length=200)]


class Poll(Struct, frozen=True, tag=True):
    """A request for a `Report`. It is also the `Screen`, which only the worker can read."""

    search: bool
    screen_title: str
    screen_is_drawn: bool

    def title(self) -> str:
        """Return the terminal title that the program has set."""
        return self.screen_title

    def is_drawn(self) -> bool:
        """Return True if the screen has more than one line of text."""
        return self.screen_is_drawn


class Deliver(Struct, frozen=True, tag=True):
    """A request to deliver a wake. The response is null, or the reason why it failed."""

    wake: str
    message: str


class Report(Struct, frozen=True):
    """An `Activity`, with limits that keep forged values from harming the worker or the store."""

    status: Status
    conversation: _Name
    wakes: set[str]
    final_message: str
    error: str
    last_tool: str
    model: _Name
    tokens: Annotated[dict[_Name, Annotated[int, Meta(ge=0, le=10**15)]], Meta(max_length=32)]
    usd: Annotated[float, Meta(ge=0, le=10**9)] | None
    events: list[Event] = []


def main(address: str, output: str, program: str, *command: str) -> int:
    """Run `command` and serve the worker's socket at `address`. Return the command's exit code."""
    for number in (signal.SIGINT, signal.SIGQUIT):  # these keys are meant for the program
        signal.signal(number, lambda *_: None)
    worker = socket.socket(socket.AF_UNIX)
    worker.connect(address)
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
    """Respond to requests. Kill the program afterwards, because nothing supervises it any more."""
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
