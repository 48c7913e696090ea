"""Small projects for pip, uv, npm and Go, with local packages, and changes that break them."""

import base64
import gzip
import hashlib
import io
import json
import subprocess
import sys
import tarfile
from dataclasses import dataclass, field

IGNORED = "node_modules\n.venv\nnative.py\nuv.lock\n__pycache__"
CACHE = "${TESSERA_CACHE_DOWNLOADS}"


@dataclass
class Sample:
    """A project. `versions` maps a file to one content that passes the check, and one that fails it."""

    files: dict
    versions: dict
    check: str
    install: str | None = None
    setup: str | None = None
    env: dict = field(default_factory=dict)
    harmless: dict = field(default_factory=dict)  # further contents that pass


def archive(directory, files):
    """Return a compressed tar file whose bytes depend only on `files`."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, text in files.items():
            entry = tarfile.TarInfo(f"{directory}/{name}")
            entry.size = len(text)
            tar.addfile(entry, io.BytesIO(text.encode()))
    return gzip.compress(buffer.getvalue(), mtime=0)


# A build backend without dependencies. Like one that compiles an extension, it writes among the sources.
BACKEND = """\
import os, pathlib, tomllib, zipfile

def build(directory, files):
    project = tomllib.loads(pathlib.Path("pyproject.toml").read_text())["project"]
    name = project["name"]
    needs = "".join(f"Requires-Dist: {each}\\n" for each in project.get("dependencies", ()))
    files[f"{name}-1.dist-info/METADATA"] = f"Metadata-Version: 2.1\\nName: {name}\\nVersion: 1\\n{needs}"
    files[f"{name}-1.dist-info/WHEEL"] = "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n"
    files[f"{name}-1.dist-info/RECORD"] = "".join(f"{each},,\\n" for each in files)
    with zipfile.ZipFile(f"{directory}/{name}-1-py3-none-any.whl", "w") as wheel:
        for path, text in files.items():
            wheel.writestr(path, text)
    return f"{name}-1-py3-none-any.whl"

def build_wheel(directory, config_settings=None, metadata_directory=None):
    return build(directory, {"helper.py": pathlib.Path("helper.py").read_text()})

def build_editable(directory, config_settings=None, metadata_directory=None):
    pathlib.Path("native.py").write_text(pathlib.Path("native.src").read_text())
    return build(directory, {"app.pth": os.getcwd()})
"""
PYPROJECT = """\
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
[project]
name = "{name}"
version = "1"
requires-python = ">=3.11"
dependencies = {dependencies}
"""
BOOTSTRAP = """\
import pathlib, sysconfig
pathlib.Path(sysconfig.get_path("purelib"), "client.py").write_text("COLUMNS = %r" % {})
"""
PYTHON_TESTS = """\
import importlib.util, os, unittest
class App(unittest.TestCase):
    def test_code(self): assert __import__("app").VALUE == 1
    def test_dependency(self): import greeting
    def test_vendored(self): assert __import__("helper").VALUE == 1
    def test_client(self): assert "price" in __import__("client").COLUMNS
    def test_native(self): assert not importlib.util.find_spec("native") or __import__("native").VALUE == 1
    def test_service(self): assert __import__("service").VALUE == 1 and not os.path.exists({outage!r})
"""
SERVICE_TEST = "test_app.py::App::test_service"
PYTHON = ".venv/bin/python"


def _python(outside):
    def helper(value):
        manifest = PYPROJECT.format(name="helper", dependencies=[])
        files = {"pyproject.toml": manifest, "backend.py": BACKEND, "helper.py": f"VALUE = {value}"}
        return archive("helper-1", files)

    return Sample(
        files={
            "backend.py": BACKEND,
            "pyproject.toml": PYPROJECT.format(name="app", dependencies=[]),
            "test_app.py": PYTHON_TESTS.format(outage=str(outside / "outage")),
            "requirements.txt": "-r deps/dev.txt\nhelper",
            "deps/dev.txt": "-r base.txt",
        },
        versions={
            **dict.fromkeys(("app.py", "service.py", "native.src"), ("VALUE = 1", "VALUE = 2")),
            "deps/base.txt": ("greeting", ""),
            "schema": ("name price", "name"),
            "tools/bootstrap.py": (BOOTSTRAP.format("open('schema').read()"), BOOTSTRAP.format("''")),
            "vendor/helper-1.tar.gz": (helper(1), helper(2)),
        },
        check=f"{PYTHON} -m unittest",
    )


def pip(outside, url):
    sample = _python(outside)
    subprocess.run([sys.executable, "-m", "venv", outside / "pip"], check=True)
    pip_install = f"{outside}/pip/bin/python -m pip --python {PYTHON} install --quiet --no-index"
    sample.install = (
        f"{sys.executable} -m venv --without-pip .venv"
        f" && {pip_install} -f {url} -f vendor -r requirements.txt && {PYTHON} tools/bootstrap.py"
    )
    sample.setup = f"{pip_install} --no-deps -e ."
    sample.env = {"PIP_CACHE_DIR": f"{CACHE}/pip"}
    return sample


def uv(outside, url):
    sample = _python(outside)
    manifest = sample.files.pop("pyproject.toml")
    sample.versions["pyproject.toml"] = (manifest, PYPROJECT.format(name="app", dependencies=["missing"]))
    sample.harmless["pyproject.toml"] = manifest + '[tool.uv]\ncache-keys = [{ env = "CFLAGS" }]'
    sync = f"uv sync --quiet --no-index --python {sys.executable}"
    sample.install = (
        f"{sync} --no-install-workspace"
        f" && uv pip install --quiet --no-index -f {url} -f vendor -r requirements.txt"
        f" && {PYTHON} tools/bootstrap.py"
    )
    sample.setup = f"{sync} --inexact"
    sample.env = {"UV_CACHE_DIR": f"{CACHE}/uv"}
    return sample


# Like the client of an ORM, it is generated from the project's schema when it is installed.
GENERATOR = archive(
    "package",
    {
        "package.json": json.dumps(
            {
                "name": "client",
                "version": "1.0.0",
                "main": "columns.js",
                "scripts": {"postinstall": "echo \"exports.text = '$(cat $INIT_CWD/schema)'\" > columns.js"},
            }
        )
    },
)
NODE_TESTS = """\
const {test} = require("node:test"), assert = require("assert");
test("code", () => assert.equal(require("./app.js"), 1));
test("client", () => assert.match(require("client").text, /price/));
"""


def npm(outside, url):
    dependencies = {"client": f"{url}/client.tgz"}
    manifests = [json.dumps({"name": "app", "dependencies": each}) for each in (dependencies, {})]
    return Sample(
        files={"app.test.js": NODE_TESTS},
        versions={
            "app.js": ("module.exports = 1", "module.exports = 2"),
            "schema": ("name price", "name"),
            "package.json": tuple(manifests),
        },
        install="npm install --no-package-lock --no-audit --no-fund --no-update-notifier",
        check="node --test",
        env={"npm_config_cache": f"{CACHE}/npm"},
    )


def npm_vendored(outside, url):
    def helper(value):
        manifest = json.dumps({"name": "helper", "version": "1.0.0"})
        return archive("package", {"package.json": manifest, "index.js": f"exports.value = {value}"})

    root = {"name": "app", "dependencies": {"helper": "file:helper.tgz"}}
    integrity = "sha512-" + base64.b64encode(hashlib.sha512(helper(1)).digest()).decode()
    locked = {"version": "1.0.0", "resolved": "file:helper.tgz", "integrity": integrity}
    lock = {"name": "app", "lockfileVersion": 3, "packages": {"": root, "node_modules/helper": locked}}
    return Sample(
        files={"package.json": json.dumps(root), "package-lock.json": json.dumps(lock)},
        versions={"helper.tgz": (helper(1), helper(2))},
        install="npm ci --no-audit --no-fund --no-update-notifier",
        check="node -e 'process.exit(require(\"helper\").value - 1)'",
        env={"npm_config_cache": f"{CACHE}/npm"},
    )


# Go's cache does not know what a test's child processes read.
GO_TEST = """\
package tests
import ("os/exec"; "testing")
func TestCommands(t *testing.T) {
    for _, command := range []string{"go run ../cmd/app", "sh ../tool.sh"} {
        if exec.Command("sh", "-c", command).Run() != nil { t.Error(command) }
    }
}
"""
GO_MAIN = 'package main\nimport ("os"; "example.org/library")\nfunc main() {{ os.Exit(library.Code + {}) }}'


def go(outside, url):
    return Sample(
        files={
            "go.mod": "module example.org/app\ngo 1.21\nrequire example.org/library v0.0.0\n"
            "replace example.org/library => ./library",
            "library/go.mod": "module example.org/library\ngo 1.21",
            "tests/commands_test.go": GO_TEST,
        },
        versions={
            "cmd/app/main.go": (GO_MAIN.format(0), GO_MAIN.format(1)),
            "library/library.go": ("package library\nconst Code = 0", "package library\nconst Code = 1"),
            "tool.sh": ("true", "false"),
        },
        check="go test -vet=off ./tests",
        env={"GOCACHE": f"{CACHE}/go", "GOTOOLCHAIN": "local", "GOPROXY": "off"},
    )
