"""On the default network, real package managers install from a mock registry, and tests can listen."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.repository import config
from tests.repository import mock_internet
from tests.support.team.fixtures import REAL_POPEN
from tests.support.team.sandbox_worktrees import script

pytestmark = pytest.mark.external

MODULES = Path(__file__).parents[2].joinpath(".venv/package-managers/node_modules").resolve()
PORT = 3456
PYTHON_TEST = f"""\
import http.server, threading, unittest, urllib.request
import greeting

class Server(unittest.TestCase):
    def test(self):
        with http.server.HTTPServer(("127.0.0.1", {PORT}), http.server.SimpleHTTPRequestHandler) as server:
            threading.Thread(target=server.handle_request).start()
            assert urllib.request.urlopen("http://localhost:{PORT}/README").read() and greeting.TEXT
"""
NODE_TEST = f"""\
const server = require("http").createServer((_, response) => response.end(require("greeting")));
server.listen({PORT}, async () => {{
  const response = await fetch("http://localhost:{PORT}");
  process.exit((await response.text()) === "hello" ? 0 : 1);
}});
"""
PACKAGE = {"name": "app", "scripts": {"test": "node test.js"}, "dependencies": {"greeting": "1.0.0"}}
NODE = {"package.json": json.dumps(PACKAGE), "test.js": NODE_TEST}
PYPROJECT = '[project]\nname = "app"\nversion = "1"\nrequires-python = ">=3.11"\ndependencies = ["greeting"]'
NPMRC = (".npmrc", "registry=https://mirror.test/\n//other.test/:_authToken=a-dummy-secret")
# The project's files, the user's command that locks it, and the user's settings for a mirror.
MANAGERS = {
    "pip": (
        {"requirements.txt": "greeting", "test_app.py": PYTHON_TEST},
        "true",
        (".config/pip/pip.conf", "[global]\nindex-url = https://me:a-dummy-secret@mirror.test/simple"),
    ),
    "uv": (
        {"pyproject.toml": PYPROJECT, "test_app.py": PYTHON_TEST},
        "uv lock",
        (".config/uv/uv.toml", '[[index]]\nurl = "https://mirror.test/simple"\ndefault = true'),
    ),
    "npm": (NODE, "npm install --package-lock-only", NPMRC),
    "pnpm": (NODE, "pnpm install --lockfile-only", NPMRC),
    "yarn": (NODE, "yarn install", (".yarnrc", 'registry "https://mirror.test"')),
    "yarn-berry": (
        NODE | {".yarnrc.yml": "nodeLinker: node-modules"},
        "YARN_HTTPS_PROXY=$https_proxy yarn install",
        (".yarnrc.yml", "npmRegistryServer: https://mirror.test\nnpmAuthToken: a-dummy-secret"),
    ),
}
# How the user runs the project from their own shell.
REQUIRE = "node -e 'require(\"greeting\")'"
USES = {
    "pip": ". .venv/bin/activate && python -c 'import greeting' && pip check",
    "uv": "uv run --offline python -c 'import greeting'",
    "npm": f"npm ls && {REQUIRE}",
    "pnpm": f"pnpm exec {REQUIRE}",
    "yarn": f"yarn {REQUIRE}",
    "yarn-berry": f"yarn {REQUIRE}",
}


@pytest.mark.parametrize("has_mirror", [False, True], ids=["public", "mirror"])
@pytest.mark.parametrize("manager", MANAGERS)
def test_an_install_and_a_listening_test_pass_unedited(project, tmp_path, monkeypatch, manager, has_mirror):
    files, lock, (settings, text) = MANAGERS[manager]
    monkeypatch.setattr(subprocess, "Popen", REAL_POPEN)  # a fork would be outside the network namespace
    home = tmp_path / "user"
    (home / settings).parent.mkdir(parents=True)
    (home / settings).write_text(f"{text}\n" if has_mirror else "")
    (tmp_path / "bin").mkdir()
    if manager == "yarn-berry":
        script(tmp_path / "bin/yarn", f'exec node {MODULES}/yarn-berry/bin/yarn.js "$@"')
    path = [tmp_path / "bin", MODULES / ".bin", Path(sys.executable).parent, os.environ["PATH"]]
    of_machine = re.compile(r"(?i)(pip|uv|npm|yarn|corepack)_.*|.*_proxy|XDG_(CONFIG|CACHE|DATA)_HOME|CI")
    project.env = {name: value for name, value in project.env.items() if not of_machine.fullmatch(name)}
    project.env |= {"HOME": str(home), "PATH": os.pathsep.join(map(str, path))}
    for name, content in (files | {".gitignore": "node_modules\n.yarn\n.venv\n__pycache__"}).items():
        project.commit(name, content)

    with mock_internet.serving(tmp_path) as internet, socket.socket() as users_server:
        if os.geteuid() == 0:  # otherwise the port belongs to the whole machine
            users_server.bind(("127.0.0.1", PORT))
            users_server.listen()
        project.env |= internet.env
        subprocess.run(["sh", "-c", lock], cwd=project.path, env=project.env, check=True)
        for file in project.path.glob("*lock*"):
            project.commit(file.name, file.read_text().rstrip("\n"))
        internet.reached.clear()
        project.run("init", "--command", "! grep -rs a-dummy-secret ~/ && echo done > result", "--count", "1")
        project.store.define_queue("tasks")
        project.store.enqueue(queue="tasks", kind="code", brief={}, task_id="a")
        output = project.run("up", "--drain")
        commands = project.run("logs", "a")
        tried = project.run("try", "a").splitlines()[0]
        shutil.rmtree(project.state / "caches")  # which agents can write
        subprocess.run(["sh", "-c", USES[manager]], cwd=tried, env=project.env, check=True)

    assert "result" in project.files(), output
    assert ("mirror.test" in internet.reached, bool(internet.reached)) == (has_mirror, True)
    assert project.store.questions().questions == []
    assert "passed" in output
    install = config.read(project.path / config.FILE).workspace.install
    assert manager == "yarn-berry" or commands.count(install) == 1, "the check installs, but no agent"
