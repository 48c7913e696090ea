"""The example with the real `openai` SDK, against a loopback server."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

import tessera
from tests.support.waiting import until

ROOT = Path(__file__).parents[3]
TITLES = {
    path.name: path.read_text(encoding="utf-8").splitlines()[0]
    for path in sorted(ROOT.glob("docs/guides/*.md"))
}
HALF = len(TITLES) // 2


class Provider(BaseHTTPRequestHandler):
    """Summarises a text as its first line, but never responds to the request in the middle."""

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        title = request["messages"][0]["content"].splitlines()[0]
        self.server.titles.append(title)
        if len(self.server.titles) == HALF:
            self.rfile.read()  # until the client is killed
            return
        choice = {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": title}}
        usage = {"prompt_tokens": 7, "completion_tokens": 3, "total_tokens": 10}
        completion = {"id": "1", "object": "chat.completion", "created": 0, "model": request["model"]}
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({**completion, "choices": [choice], "usage": usage}).encode())


@pytest.fixture
def provider() -> Iterator[HTTPServer]:
    with HTTPServer(("127.0.0.1", 0), Provider) as server:
        server.titles = []
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def test_a_killed_run_repeats_only_the_request_in_flight(provider: HTTPServer, tmp_path: Path) -> None:
    command = [sys.executable, ROOT / "examples" / "summarise_guides.py", "example-1"]
    env = os.environ | {
        "TESSERA_STORE": str(tmp_path / "store.db"),
        "OPENAI_BASE_URL": f"http://127.0.0.1:{provider.server_port}/v1",
        "OPENAI_API_KEY": "unused",
    }
    with subprocess.Popen(command, env=env) as first:
        try:
            until(lambda: len(provider.titles) == HALF)
        finally:
            first.kill()

    with tessera.open(env["TESSERA_STORE"]) as store:
        store.release("guides-1", store.task("guides-1").fencing_token)  # instead of waiting for the expiry
        output = subprocess.check_output(command, env=env, text=True, timeout=120)
        tokens = sum(step.input_tokens or 0 for step in store.steps("guides-1").steps)

    titles = list(TITLES.values())
    assert provider.titles == titles[:HALF] + titles[HALF - 1 :]
    assert output.splitlines()[:-1] == [f"{name}: {title}" for name, title in TITLES.items()]
    assert tokens == 7 * len(titles)
