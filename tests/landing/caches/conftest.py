"""A server with the projects' packages, in a network that has only loopback."""

import http.server
import os
import re
import subprocess
import sys
import threading
from functools import partial
from pathlib import Path

import pytest

from tests.landing.caches import projects
from tests.landing.caches.scenario import Scenario
from tests.repository import mock_internet
from tests.support.team.fixtures import REAL_POPEN
from tests.system.agents.network import loopback_only

MODULES = Path(__file__).parents[3].joinpath(".venv/package-managers/node_modules").resolve()
OF_MACHINE = re.compile(r"(?i)(pip|uv|npm|pnpm|yarn|nx|turbo)_.*|GO.*|.*_proxy|XDG_CACHE_HOME|VIRTUAL_ENV|CI")


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@pytest.fixture
def scenario(project, tmp_path, monkeypatch, compiled_go):
    """Return a function that commits one of the `projects`, and returns its `Scenario`."""
    monkeypatch.setattr(subprocess, "Popen", REAL_POPEN)  # a fork would be outside the network namespace
    for name in filter(OF_MACHINE.fullmatch, list(os.environ)):
        monkeypatch.delenv(name)
    outside = tmp_path / "outside"
    outside.mkdir()
    monkeypatch.setenv("HOME", str(outside))
    path = [MODULES / ".bin", Path(sys.executable).parent, os.environ["PATH"]]
    monkeypatch.setenv("PATH", os.pathsep.join(map(str, path)))
    (outside / mock_internet.WHEEL).write_bytes(mock_internet.wheel())
    (outside / "client.tgz").write_bytes(projects.GENERATOR)
    handler = partial(QuietHandler, directory=outside)

    def create(sample_of):
        sample = sample_of(outside, f"http://127.0.0.1:{server.server_port}")
        return Scenario(project, sample, outside, compiled_go() if "GOCACHE" in sample.env else None)

    with loopback_only(), http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield create
        server.shutdown()
