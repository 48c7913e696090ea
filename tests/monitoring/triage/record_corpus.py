"""Record `corpus.json`: the errors that real libraries and programs produce.

Run it in an environment with `anthropic`, `openai`, `httpx` and `pytest`, which Tessera's own lacks:

    python tests/monitoring/triage/record_corpus.py > tests/monitoring/triage/corpus.json

The clients talk to a mock server on loopback, whose response bodies follow the providers' formats. Each cause
is provoked several times, with different ids, ports, paths and timings.
"""

from __future__ import annotations

import json
import os
import random
import socket
import string
import subprocess
import sys
import tempfile
import threading
import traceback
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib.metadata import version
from pathlib import Path

import anthropic
import httpx
import openai

SAMPLES = 3
rng = random.Random(1)

UNITTEST = (
    "import unittest\nclass T(unittest.TestCase):\n    def test_{}(self): self.fail()\n"
    "unittest.main(argv=['x'])"
)
PARAMETERS = "import pytest\n@pytest.mark.parametrize('n', [1, 2], ids='{} - x'.format)\n"
PROGRAMS = {
    "KeyError a": "{}['a']",
    "KeyError b": "{}['b']",
    "KeyError field1": "{}['field1']",
    "KeyError field2": "{}['field2']",
    "KeyError with a UUID": "import uuid; {}[str(uuid.uuid4())]",
    "ValueError a": "raise ValueError('a')",
    "missing file": "import tempfile; open(tempfile.mktemp('.json', dir=__file__ + ' copy'))",
    "missing module a": "import boto33",
    "missing module b": "import boto44",
    "object address": "raise RuntimeError(f'{object()} is closed')",
    "chained": "try:\n    {}['a']\nexcept KeyError as error:\n    raise OSError('no config') from error",
    "log after traceback": (
        "import logging, sys\ntry:\n    1 / 0\nexcept Exception:\n    logging.exception('job failed')\n"
        "sys.exit(f'bye from {sys.argv[1]}')"
    ),
    "error at shutdown": "class A:\n    def __del__(self): 1 / 0\na = A()\n[][0]",
    "bare assert a": "import sys\nassert not sys.argv",
    "bare assert b": "import sys\nassert not sys.path",
    "exception group a": "raise ExceptionGroup('tasks', [KeyError('x')])",
    "exception group b": "raise ExceptionGroup('tasks', [TypeError('x')])",
    "task group": (
        "import asyncio\nasync def step(): int('x')\nasync def main():\n"
        "    async with asyncio.TaskGroup() as group: group.create_task(step())\nasyncio.run(main())"
    ),
    "syntax error": "def f(:",
    "exit status 1": "import subprocess; subprocess.run(['sh', '-c', 'exit 1', __file__], check=True)",
    "exit status 2": "import subprocess; subprocess.run(['sh', '-c', 'exit 2', __file__], check=True)",
    "subprocess timeout": (
        "import random, subprocess; subprocess.run(['sleep', '9'], timeout=random.random() / 9)"
    ),
    "pydantic field a": "import pydantic; pydantic.create_model('M', a=(int, ...))(z=__file__)",
    "pydantic field b": "import pydantic; pydantic.create_model('M', b=(int, ...))(z=__file__)",
    "unittest a": UNITTEST.format("a"),
    "unittest b": UNITTEST.format("b"),
}  # fmt: skip
LONG_NAME = "test_a_name_so_long_that_the_summary_line_has_no_room_for_the_message"
TESTS = {
    "test_1": "def test_1(tmp_path): assert str(tmp_path) == 'x'",
    "test_2": "def test_2(tmp_path): assert str(tmp_path) == 'x'",
    "test_1 and test_2": "def test_1(): assert 0\ndef test_2(): assert 0",
    "test_1 and test_3": "def test_1(): assert 0\ndef test_3(): assert 0",
    "id in the message": "import uuid\ndef test_order(): raise LookupError(f'order {uuid.uuid4()} is gone')",
    "parameter 1": f"{PARAMETERS}def test_n(n): assert n == 2",
    "parameter 2": f"{PARAMETERS}def test_n(n): assert n == 1",
    "KeyError a": f"class TestX:\n    def {LONG_NAME}(self): {{}}['a']",
    "KeyError b": f"class TestX:\n    def {LONG_NAME}(self): {{}}['b']",
    "fixture": (
        "import pytest\n@pytest.fixture\ndef db(tmp_path): open(tmp_path / 'db')\ndef test_db(db): pass"
    ),
    "collection a": "import missing_a",
    "collection b": "import missing_b",
}  # fmt: skip


def token(length: int) -> str:
    """Return a random base62 string."""
    return "".join(rng.choices(string.ascii_letters + string.digits, k=length))


def anthropic_body(cause: str) -> dict[str, object]:
    """Return an error response in the format of Anthropic's API."""
    kind, message = {
        "429": (
            "rate_limit_error",
            f"This request would exceed the rate limit for your organization ({uuid.uuid4()}) of 30,000 "
            "input tokens per minute.",
        ),
        "500": ("api_error", "Internal server error"),
        "529": ("overloaded_error", "Overloaded"),
        "401": ("authentication_error", "invalid x-api-key"),
        "400-length": (
            "invalid_request_error",
            f"prompt is too long: {rng.randrange(200_001, 2_000_000)} tokens > 200000 maximum",
        ),
        "400-tool": (
            "invalid_request_error",
            f"messages.{rng.randrange(99)}: unexpected tool_use_id toolu_01{token(22)}",
        ),
    }[cause]
    return {
        "type": "error",
        "error": {"type": kind, "message": message},
        "request_id": f"req_011C{token(20)}",
    }


def openai_body(cause: str) -> dict[str, object]:
    """Return an error response in the format of OpenAI's API."""
    wait = rng.choice([f"{rng.randrange(999)}ms", f"{rng.random() * 9:.3f}s", "1m12.5s"])
    code, message = {
        "429-rate": (
            "rate_limit_exceeded",
            f"Rate limit reached for gpt-4o in organization org-{token(24)} on tokens per min (TPM): "
            f"Limit 30000, Used {rng.randrange(30_000)}, Requested {rng.randrange(9_000)}. "
            f"Please try again in {wait}.",
        ),
        "429-quota": ("insufficient_quota", "You exceeded your current quota."),
        "500": (None, f"The server had an error. (Please include the request ID req_{uuid.uuid4().hex}.)"),
        "401": ("invalid_api_key", f"Incorrect API key provided: sk-proj-{'*' * 12}{token(4)}."),
    }[cause]
    return {"error": {"message": message, "type": "error", "param": None, "code": code}}


class Mock(BaseHTTPRequestHandler):
    """Responds to `/PROVIDER/CAUSE/…` with that error. A cause begins with its status."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        _, provider, cause, *_ = self.path.split("/")
        bodies = {"anthropic": anthropic_body, "openai": openai_body}
        body = json.dumps(bodies[provider](cause) if provider in bodies else {}).encode()
        self.send_response(int(cause[:3]))
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args: object) -> None:
        """Log nothing."""


@contextmanager
def server(cause: str) -> Iterator[str]:
    """Yield the URL of a new loopback port that refuses connections, never responds, or serves errors."""
    if cause in ("refused", "timeout"):
        with socket.socket() as bound:
            bound.bind(("127.0.0.1", 0))
            if cause == "timeout":
                bound.listen()
            yield f"http://127.0.0.1:{bound.getsockname()[1]}"
        return
    with HTTPServer(("127.0.0.1", 0), Mock) as mock:
        threading.Thread(target=mock.handle_request, daemon=True).start()
        yield f"http://127.0.0.1:{mock.server_port}"


def call(library: str, cause: str) -> str:
    """Provoke a client error and return the last frames of its traceback."""
    with server(cause) as url:
        options = dict(base_url=f"{url}/{library}/{cause}", timeout=0.3 if cause == "timeout" else 30)
        client = dict(api_key="none", max_retries=0, **options)
        request = dict(model="m", max_tokens=1, messages=[{"role": "user", "content": "hello"}])
        try:
            if library == "anthropic":
                anthropic.Anthropic(**client).messages.create(**request)
            elif library == "openai":
                openai.OpenAI(**client).chat.completions.create(**request)
            else:
                httpx.Client(**options).post(f"/jobs/{uuid.uuid4()}", json={}).raise_for_status()
        except Exception as error:
            return "".join(traceback.format_exception(error, limit=-1))
    raise AssertionError(f"{library} {cause} did not fail")


def run(source: str, *arguments: str) -> str:
    """Run Python on a new file with this source and return its output."""
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "test_job.py")
        file.write_text("\n" * rng.randrange(9) + source + "\n")
        argument = [] if arguments else ["".join(rng.choices(string.ascii_lowercase, k=6))]
        ran = subprocess.run(
            [sys.executable, *arguments, str(file), *argument],
            cwd=directory,
            capture_output=True,
            text=True,
            check=False,
        )
    assert ran.returncode != 0, source
    return ran.stderr or ran.stdout


def main() -> None:
    """Print the corpus."""
    os.environ["NO_PROXY"] = "127.0.0.1"
    calls = {
        "anthropic": "429 500 529 401 400-length 400-tool refused timeout",
        "openai": "429-rate 429-quota 500 401 refused timeout",
        "httpx": "429 500 502 401 refused timeout",
    }
    provoke: dict[str, Callable[[], str]] = {
        f"{library} {cause}": partial(call, library, cause)
        for library in calls
        for cause in calls[library].split()
    }
    provoke |= {f"python {name}": partial(run, source) for name, source in PROGRAMS.items()}
    errors = {name: [trigger() for _ in range(SAMPLES)] for name, trigger in provoke.items()}
    for name, source in TESTS.items():
        styles = ([], ["-q", "--tb=short"], ["-v", "--color=yes"])
        errors[f"pytest {name}"] = [run(source, "-m", "pytest", *style) for style in styles]
    versions = {name: version(name) for name in (*calls, "pytest")} | {"python": sys.version.split()[0]}
    corpus = json.dumps({"versions": versions, "errors": errors}, indent=1)
    here = str(Path(__file__).resolve().parent)
    for path, neutral in ((sys.prefix, "/venv"), (sys.base_prefix, "/usr"), (here, "/app")):
        corpus = corpus.replace(path, neutral)
    sys.stdout.write(f"{corpus}\n")


if __name__ == "__main__":
    main()
