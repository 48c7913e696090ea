"""A model that follows a script, on loopback. `wire.py` has the ways in which agent programs ask it.

The programs are told to reach every other address through it, as their proxy. It refuses, and notes what they
asked for.
"""

from __future__ import annotations

import json
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tests.system.agents import wire
from tests.system.agents.scripts import Call, Refuse, Say, Script, Step, say

# Claude Code offers the tools of MCP servers once the model has searched for them. While servers are being
# connected it says so, and a model searches again.
SEARCH = "ToolSearch"
SEARCHES_MAX = 100
SECONDS_BETWEEN_SEARCHES = 0.5
_CONNECTING = "still connecting"


@dataclass(frozen=True)
class Turn:
    """What the model does about one prompt: a script, and what its calls have answered so far. The script is
    run anew for every request, so a request that a program repeats gets the same answer.
    """

    script: Script
    answers: tuple[str, ...] = ()
    searches: int = 0  # how often it has searched for the tool that is to be called next

    def next_step(self) -> Step:
        """What the script does after these answers."""
        steps = self.script()
        try:
            step = next(steps)
            for answer in self.answers:
                step = steps.send(answer)
        except StopIteration:
            return Say("Done.")
        return step


class Model:
    """The scripted model. `script` is what it does about the next prompt, `requests` what it was asked."""

    def __init__(self, script: Script = say("Understood.")) -> None:  # noqa: B008 - a script has no state
        self.script = script
        self.script_for: Callable[[wire.Request], Script] | None = None  # for agents that work side by side
        self.requests: list[wire.Request] = []
        self.outside: list[str] = []
        self._turns: dict[str, Turn] = {}
        self._lock = threading.Lock()
        self._server = _Server(("127.0.0.1", 0), _handler(self))
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        self._thread = threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.05})
        self._thread.start()

    def close(self) -> None:
        """Take no more requests."""
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    @property
    def turns(self) -> list[wire.Request]:
        """The requests of conversations. The others, without tools, ask for titles and summaries."""
        return [request for request in self.requests if request.tools]

    def times_seen(self, text: str) -> int:
        """How many messages of a conversation say this. Each request repeats the conversation, so the fullest
        one counts.
        """
        return max((sum(text in said for said in one.prompts) for one in self.turns), default=0)

    def answer(self, request: wire.Request) -> tuple[str, Step]:
        """The next step, and the id of its call."""
        call_id = wire.new_id("call_")
        with self._lock:
            self.requests.append(request)
            turn = self._turns.get(request.call_id or "")
        if not request.tools:
            return call_id, Say("A title")
        if turn is None:
            turn = Turn(self.script if self.script_for is None else self.script_for(request))
        elif not turn.searches:
            turn = replace(turn, answers=(*turn.answers, request.answer))
        elif _CONNECTING in request.answer:
            time.sleep(SECONDS_BETWEEN_SEARCHES)
        else:
            turn = replace(turn, searches=SEARCHES_MAX)
        step = turn.next_step()
        if isinstance(step, Call):
            name = next((one for one in request.tools if re.search(rf"(^|[_./-]){step.tool}$", one)), None)
            if name is not None:
                step, turn = Call(name, step.arguments), replace(turn, searches=0)
            elif SEARCH in request.tools and turn.searches < SEARCHES_MAX:
                # Tessera's are in small letters. Alone, `note` finds NotebookEdit before they are connected.
                query = f"+tessera {step.tool}" if step.tool.islower() else step.tool
                step = Call(SEARCH, {"query": query, "max_results": 20})
                turn = replace(turn, searches=turn.searches + 1)
            else:
                return call_id, Say(f"There is no tool {step.tool} among {', '.join(request.tools)}.")
            with self._lock:
                self._turns[call_id] = turn
        return call_id, step


class _Server(ThreadingHTTPServer):
    daemon_threads = True

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Programs that end leave their connections as they are: that is no error. All others are shown."""
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


def _handler(model: Model) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, *_: object) -> None:
            """Standard error is the tests' own."""

        def do_CONNECT(self) -> None:
            model.outside.append(self.path)
            self._send(403, "text/plain", b"")

        def do_HEAD(self) -> None:
            self._send(200, "text/plain", b"")

        def do_GET(self) -> None:
            if self._is_outside():
                return
            self._json({"object": "list", "data": [{"id": "scripted", "object": "model"}], "models": []})

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length") or 0))
            if self._is_outside():
                return
            path = self.path.partition("?")[0]
            api = next((api for end, api in wire.APIS.items() if path.endswith(end)), None)
            if api is None:
                self._json({"input_tokens": 100})
                return
            asked: dict[str, Any] = json.loads(body)
            call_id, step = model.answer(api.request(asked))
            if isinstance(step, Refuse):
                self._send(
                    step.status,
                    "application/json",
                    json.dumps({"type": "error", "error": step.error}).encode(),
                )
            elif asked.get("stream"):
                self._send(200, "text/event-stream", b"".join(_events(api.events(asked, call_id, step))))
            else:
                self._json(api.whole(asked, call_id, step))

        def _is_outside(self) -> bool:
            outside = self.path.startswith("http") and not self.path.startswith(model.url)
            if outside:
                model.outside.append(self.path)
                self._send(403, "text/plain", b"")
            return outside

        def _json(self, document: dict[str, Any]) -> None:
            self._send(200, "application/json", json.dumps(document).encode())

        def _send(self, status: int, kind: str, body: bytes) -> None:
            try:
                self.send_response(status)
                self.send_header("content-type", kind)
                self.send_header("content-length", str(len(body)))
                self.send_header("x-should-retry", "false")
                self.end_headers()
                self.wfile.write(body)
            except OSError:  # the program that asked has ended, or was interrupted
                self.close_connection = True

    return Handler


def _events(events: list[dict[str, Any] | str]) -> Iterator[bytes]:
    for event in events:
        if isinstance(event, dict) and "type" in event:
            yield f"event: {event['type']}\n".encode()
        yield f"data: {event if isinstance(event, str) else json.dumps(event)}\n\n".encode()
