"""A scripted model server on loopback. `wire.py` implements the APIs that agent programs use to call it.

The server is also the programs' HTTP proxy. It rejects and records requests for any other address. While it
runs, the thread that started it is in a network namespace with only loopback, which the programs inherit.
"""

from __future__ import annotations

import json
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tests.system.agents import code_mode, wire
from tests.system.agents.network import loopback_only
from tests.system.agents.scripts import Call, Refuse, Say, Script, Step, say

# Claude Code offers MCP tools only after the model has searched for them. While servers are still connecting,
# the search result says so and the model searches again.
SEARCH = "ToolSearch"
SEARCHES_MAX = 100
SECONDS_BETWEEN_SEARCHES = 0.5
_CONNECTING = "still connecting"


@dataclass(frozen=True)
class Turn:
    """The model's progress on one prompt: a script and the tool results so far.

    The script is replayed for every request, so a repeated request gets the same response.
    """

    script: Script
    answers: tuple[str, ...] = ()
    searches: int = 0  # number of searches for the next tool so far

    def next_step(self) -> Step:
        """Replay the script with the tool results so far and return its next step."""
        steps = self.script()
        try:
            step = next(steps)
            for answer in self.answers:
                step = steps.send(answer)
        except StopIteration:
            return Say("Done.")
        return step


class Model:
    """The scripted model. `script` handles the next prompt, and `requests` records every request."""

    def __init__(self, script: Script = say("Understood.")) -> None:  # noqa: B008 - a script has no state
        self.script = script
        # selects a script per request, for concurrent agents
        self.script_for: Callable[[wire.Request], Script] | None = None
        self.requests: list[wire.Request] = []
        self.outside: list[str] = []
        self.logins: set[str | None] = set()  # the `authorization` headers of the requests
        self._turns: dict[str, Turn] = {}
        self._lock = threading.Lock()
        self._network = ExitStack()
        self._network.enter_context(loopback_only())
        self._server = _Server(("127.0.0.1", 0), _handler(self))
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        self._thread = threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.05})
        self._thread.start()

    def close(self) -> None:
        """Stop the server."""
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()
        self._network.close()

    @property
    def turns(self) -> list[wire.Request]:
        """The conversation requests. Requests without tools ask for titles or summaries and are omitted."""
        return [request for request in self.requests if request.tools]

    def conversation(self, text: str) -> list[wire.Request]:
        """Return the requests, including look-ups but not titles, that have `text` in one of their prompts.

        With a part of a conversation's first prompt, these are all of that conversation's requests.
        """
        return [request for request in self.turns if any(text in prompt for prompt in request.prompts)]

    def times_seen(self, text: str) -> int:
        """Return how many prompts in a conversation contain `text`.

        Each request repeats the conversation so far, so this is the maximum over all requests.
        """
        return max((sum(text in prompt for prompt in request.prompts) for request in self.turns), default=0)

    def answer(self, request: wire.Request) -> tuple[str, Step]:
        """Return a new call id and the next step for a request."""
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
            name = _full_name(step.tool, request)
            if name is not None:
                earlier = (
                    replace(each, tool=_full_name(each.tool, request) or "") for each in step.preceded_by
                )
                step = Call(name, step.arguments, tuple(earlier))
                turn = replace(turn, searches=0)
            elif SEARCH in request.tools and turn.searches < SEARCHES_MAX:
                # Tessera's tool names are lowercase. A search for just `note` would find NotebookEdit before
                # Tessera's server has connected.
                query = f"+tessera {step.tool}" if step.tool.islower() else step.tool
                step = Call(SEARCH, {"query": query, "max_results": 20})
                turn = replace(turn, searches=turn.searches + 1)
            elif code_mode.LOOK_UP in request.tools and not turn.searches:
                step = Call(code_mode.LOOK_UP, {"pattern": f"tessera|{step.tool}$"})
                turn = replace(turn, searches=1)
            else:
                return call_id, Say(f"There is no tool {step.tool} among {', '.join(request.tools)}.")
            with self._lock:
                self._turns[call_id] = turn
        return call_id, step


def _full_name(tool: str, request: wire.Request) -> str | None:
    return next((each for each in request.tools if re.search(rf"(^|[_./-]){tool}$", each)), None)


class _Server(ThreadingHTTPServer):
    daemon_threads = True

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore the connection errors that exiting programs cause, and print all other errors."""
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


def _handler(model: Model) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, *_: object) -> None:
            """Suppress request logging."""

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
            model.logins.add(self.headers.get("authorization"))
            payload: dict[str, Any] = json.loads(body)
            if message := "; ".join(wire.refusals(payload.get("tools", []))):
                error = {"type": "invalid_request_error", "message": message}
                self._send(400, "application/json", json.dumps({"type": "error", "error": error}).encode())
                return
            call_id, step = model.answer(api.request(payload))
            if isinstance(step, Refuse) and not step.status:
                self.close_connection = True
            elif isinstance(step, Refuse) and step.status == 200:
                failure = {"type": "error", "error": step.error}
                *begun, _ = api.events(payload, call_id, Say("Half of"))
                if path.endswith("/responses"):
                    failure = {"type": "response.failed", "response": {"id": "r", "error": step.error}}
                else:
                    begun.pop()  # the reason for stopping
                self._send(200, "text/event-stream", b"".join(_events([*begun, failure])))
            elif isinstance(step, Refuse):
                self._send(
                    step.status,
                    "application/json",
                    json.dumps({"type": "error", "error": step.error}).encode(),
                    *step.headers,
                )
            elif payload.get("stream"):
                self._send(200, "text/event-stream", b"".join(_events(api.events(payload, call_id, step))))
            else:
                self._json(api.response(payload, call_id, step))

        def _is_outside(self) -> bool:
            outside = self.path.startswith("http") and not self.path.startswith(model.url)
            if outside:
                model.outside.append(self.path)
                self._send(403, "text/plain", b"")
            return outside

        def _json(self, document: dict[str, Any]) -> None:
            self._send(200, "application/json", json.dumps(document).encode())

        def _send(self, status: int, kind: str, body: bytes, *headers: tuple[str, str]) -> None:
            try:
                self.send_response(status)
                self.send_header("content-type", kind)
                self.send_header("content-length", str(len(body)))
                for header in ({"x-should-retry": "false"} | dict(headers)).items():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(body)
            except OSError:  # the client has exited or was interrupted
                self.close_connection = True

    return Handler


def _events(events: list[dict[str, Any] | str]) -> Iterator[bytes]:
    for event in events:
        if isinstance(event, dict) and "type" in event:
            yield f"event: {event['type']}\n".encode()
        yield f"data: {event if isinstance(event, str) else json.dumps(event)}\n\n".encode()
