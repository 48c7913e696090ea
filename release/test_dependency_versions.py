"""Test the wheel with the lowest and the newest versions that its requirements allow."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from release.artifacts import WHEEL
from release.build import ROOT, UV, git
from release.pythons import NEWEST, OLDEST, TUTORIAL, find_python

TOOLS = ("hypothesis", "pytest", "pytest-timeout", "starlette", "trustme")
# The tests that exercise each dependency, by the extras that they need. The last two extras are installed
# separately, because they narrow the ranges of pydantic and cryptography.
TESTS = {
    "postgres,otel,alerts": (
        "monitoring/alerts/test_people_channels.py",  # apprise
        "cli/test_completion.py",  # click
        "client/test_connections.py",  # pycurl and httpx
        "durable/test_budgets.py",  # genai-prices
        "durable/test_self_check.py",
        "durable/test_unwinding.py",  # Python's bytecode
        "plans/test_markdown.py",  # markdown-it-py
        "queue/test_input_schema.py",  # jsonschema-rs
        "server/pages/test_headers.py",  # jinja2
        "server/test_blob_routes.py",  # uvloop
        "server/test_metrics.py",  # prometheus-client
        "server/test_request_head.py",  # uvicorn
        "server/test_tls.py",
        "server/test_traces.py",  # OpenTelemetry
        "storage/test_postgres_pipeline.py",  # psycopg
        "storage/test_postgres_silence.py",
        "repository/test_permissions.py",  # tree-sitter
        "team/agents/test_turn_usage.py",  # the ACP SDK
    ),
    "postgres,pydantic-ai,hedera": ("frameworks/test_pydantic_ai.py", "claims/test_hedera.py"),
}


@pytest.mark.timeout(1800)  # it runs about 500 tests
@pytest.mark.parametrize("extras", TESTS)
@pytest.mark.parametrize(
    ("resolution", "version"), [("lowest-direct", OLDEST), ("highest", TUTORIAL), ("highest", NEWEST)]
)
def test_both_ends_of_the_ranges_work(resolution: str, version: str, extras: str, tmp_path: Path) -> None:
    def uv(*args: str | Path) -> None:
        subprocess.run([UV, "--quiet", *args], cwd=tmp_path, env=env, check=True)

    venv = tmp_path / "venv"
    env = {**os.environ, "VIRTUAL_ENV": str(venv), "PATH": f"{venv / 'bin'}{os.pathsep}{os.environ['PATH']}"}
    (tmp_path / "pyproject.toml").write_text(git("show", "HEAD:pyproject.toml"), encoding="utf-8")
    uv("venv", "--python", find_python(version), venv)
    options = ["--resolution", resolution, "--extra", extras, "--only-binary", ":all:", "--no-annotate"]
    uv("pip", "compile", "pyproject.toml", *options, "--output-file", "versions.txt")
    print((tmp_path / "versions.txt").read_text(encoding="utf-8"))
    uv("pip", "install", "--requirements", "versions.txt", WHEEL, *TOOLS)

    command = [venv / "bin" / "python", "-m", "pytest", "-m", "not slow", "--tb=short", "--show-capture=no"]
    subprocess.run([*command, *(f"tests/{path}" for path in TESTS[extras])], cwd=ROOT, env=env, check=True)
