"""A fake `opencode` executable, including the HTTP server that `--port` enables."""

from __future__ import annotations

import json
import os
import re
import sys
import time
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

STATE = Path(os.environ["HOME"]) / "state.json"  # canned responses, and the changes made by requests


class Handler(BaseHTTPRequestHandler):
    """The subset of opencode's HTTP API that wakes use."""

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""

    def do_GET(self) -> None:
        """Serve the current state, listing the most recently used conversation first."""
        state = json.loads(STATE.read_text())
        url = urlsplit(self.path)
        conversations: dict[str, Any] = state["conversations"]
        if url.path == "/path":
            self._respond({"directory": os.getcwd()})
        elif url.path == "/global/health":
            self._respond({"healthy": True, "version": "1.19.5"})
        elif url.path in ("/permission", "/question"):
            self._respond(state.get(url.path, []))
        elif url.path == "/session/status":
            self._respond(state.get("turns", {}))
        elif url.path == "/session":
            assert parse_qs(url.query)["directory"] == [os.getcwd()]
            newest = sorted(conversations.items(), key=lambda item: -item[1]["updated"])
            self._respond(
                [{"id": name, "time": {"updated": conversation["updated"]}} for name, conversation in newest]
            )
        elif url.path == "/agent":
            self._respond([{"name": name, "mode": "primary"} for name in ("build", "plan", "docs")])
        elif found := re.fullmatch(r"/session/(\w+)/message(/msg_a)?", url.path):
            conversation = conversations[found[1]]
            time_ = {"created": conversation["updated"]}
            info = {"role": "user", "agent": conversation.get("agent"), "time": time_}
            prompts = [
                {"info": info, "parts": [{"type": "text", "text": text}]} for text in conversation["texts"]
            ]
            summary = {"role": "assistant", "agent": "compaction", "time": time_, "parentID": "msg_a"}
            summary |= {"error": conversation["error"]} if "error" in conversation else {}
            messages = [*prompts, {"info": summary, "parts": []}] if prompts else []
            self._respond(prompts[-1] if found[2] else messages[-int(parse_qs(url.query)["limit"][0]) :])

    def do_POST(self) -> None:
        """Create or select a conversation, or append a prompt to one."""
        state = json.loads(STATE.read_text())
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        response: Any = True
        if self.path == "/session":
            state["conversations"]["ses_new"] = {"updated": time.time() * 1_000, "texts": []}
            response = {"id": "ses_new", "time": {"updated": 0}}
        elif self.path == "/tui/select-session":
            state["shown"] = body["sessionID"]
        elif self.path == "/tui/show-toast":
            state["toast"] = body["message"]
        elif state.get("refuses"):
            self._respond("no such model", 400)
            return
        else:
            conversation = state["conversations"][self.path.split("/")[2]]
            conversation["texts"] += [part["text"] for part in body["parts"]]
            state["agent"] = body.get("agent")
            response = None
        STATE.write_text(json.dumps(state))
        self._respond(response)

    def _respond(self, response: Any, status: int = 200) -> None:
        password = os.environ.get("OPENCODE_SERVER_PASSWORD")
        login = f"{os.environ.get('OPENCODE_SERVER_USERNAME', 'opencode')}:{password}"
        if password and self.headers["authorization"] != f"Basic {b64encode(login.encode()).decode()}":
            status = 401
        self.send_response(status if response is not None else 204)
        self.end_headers()
        if response is not None:
            self.wfile.write(json.dumps(response).encode())


if __name__ == "__main__":
    if "--port" in sys.argv:
        with HTTPServer(("127.0.0.1", 0), Handler) as server:
            os.write(1, b"ready\n")
            server.serve_forever()
    os.write(1, b"ready\n")
    time.sleep(600)
