"""What sandbox-runtime refuses, and its macOS profile. test_sandbox.py runs the probes under it."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox import sandbox_runtime
from tessera.repository.sandbox.policy import Mode, Policy
from tessera.repository.sandbox.proxy import basic_credentials
from tessera.repository.sandbox.sandbox import Sandbox, SandboxUnavailable
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.setup import draft
from tests.repository.sandbox_base import base  # noqa: F401
from tests.repository.sandbox_commands import DAEMON, backend, policy_for, start
from tests.support.team.project import Project
from tests.support.team.sandbox_scenario import RUNTIME_PROGRAMS, is_unlocked
from tests.support.waiting import until

pytestmark = pytest.mark.external


@pytest.fixture(autouse=True)
def installed(monkeypatch):
    monkeypatch.setenv("PATH", str(RUNTIME_PROGRAMS), prepend=os.pathsep)


@pytest.fixture
def work(request):
    """A workspace outside /dev/shm."""
    return request.getfixturevalue("base")


@pytest.fixture
def sandbox_exec(work, monkeypatch):
    """Select the macOS backend, with a stand-in for `sandbox-exec` that confines nothing."""
    program = work / "sandbox-exec"
    program.write_text('#!/bin/sh\nshift 2; exec "$@"')
    program.chmod(0o755)
    monkeypatch.setattr(sandbox_runtime, "SANDBOX_EXEC", str(program))
    monkeypatch.setattr("tessera.repository.sandbox.sandbox.sys", SimpleNamespace(platform="darwin"))
    return program


def test_a_sandbox_that_leaks_is_refused(sandbox_exec):
    with pytest.raises(SandboxUnavailable) as refusal:
        backend(network="none")

    for leak in (*sandbox_runtime._FORBIDDEN_ACTIONS, "a port that `network` does not list"):
        assert leak in str(refusal.value)
    assert draft.plan_sandbox(None, (), print).backend is None


@pytest.mark.parametrize(
    ("script", "cause"), [("exit 0", "could not write in its"), ("echo syntax >&2; exit 65", "65 .syntax")]
)
def test_a_sandbox_that_runs_nothing_is_refused(sandbox_exec, script, cause):
    sandbox_exec.write_text(f"#!/bin/sh\n{script}")
    with pytest.raises(SandboxUnavailable, match=cause):
        backend()


def test_a_single_leak_is_found_on_linux(monkeypatch):
    def without_exceptions(policy):
        return ((path, mode) for path, mode in policy.paths.items() if mode is not Mode.HIDDEN)

    monkeypatch.setattr(Policy, "grants", without_exceptions)
    with pytest.raises(SandboxUnavailable, match=r"could read a secret in a readable directory\."):
        backend(backend=sandbox_runtime.NAME)


def test_the_supported_version_is_installed_on_demand(sandbox_exec, work, monkeypatch):
    """npm is a stand-in that links the package, as a registry would provide it."""
    package = sandbox_runtime.find_library(print)
    (programs := work / "dist").mkdir()
    node = shutil.which("node")
    monkeypatch.setenv("PATH", str(programs))
    monkeypatch.setenv("XDG_DATA_HOME", str(work))
    with pytest.raises(SandboxUnavailable, match="it needs Node"):
        backend()

    (programs / "node").symlink_to(node)
    (programs / "srt").touch(0o755)
    (work / "package.json").write_text(json.dumps({"name": sandbox_runtime.PACKAGE, "version": "0.0.1"}))
    (npm := programs / "npm").write_text("#!/bin/sh\necho offline >&2; exit 1")
    npm.chmod(0o755)
    with pytest.raises(SandboxUnavailable, match=f"could not install .*offline.*{sandbox_runtime.INSTALL}"):
        backend()

    scope = '"$prefix/node_modules/@anthropic-ai"'
    npm.write_text(f"#!/bin/sh\nfor prefix; do :; done\n/bin/mkdir -p {scope}\n/bin/ln -s {package} {scope}")
    messages = []
    assert (
        sandbox_runtime.find_library(messages.append).resolve()
        == sandbox_runtime.find_library(messages.append).resolve()
        == package
    )
    assert [f"{sandbox_runtime.PACKAGE}@{sandbox_runtime.VERSION}" in each for each in messages] == [True]


def test_macos_chooses_it_and_keeps_git_away_from_unnoticed_daemons(sandbox_exec, project, monkeypatch):
    monkeypatch.setattr(sandbox_runtime, "probe_problem", lambda _: None)
    assert draft.plan_sandbox(None, (), print).backend == "sandbox-runtime"
    repository = Repository(project.path, real_runtime())
    workspaces = Workspaces(repository, config.Workspace(), print, Sandbox.open(config.Sandbox(), print))
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]

    assert workspaces.launcher(worktree).run("true", env={}, timeout=120).ok

    workspaces.release(worktree)
    with worktree.mirror.files_for("add", worktree.path) as directory:
        assert directory != worktree.path


def test_a_path_that_it_cannot_express_is_refused(work):
    runtime = backend(backend=sandbox_runtime.NAME)
    for path, cause in ((work / "a*", "rename it"), (Path("/dev/shm/a"), "in /dev")):
        with pytest.raises(OSError, match=cause):
            runtime.confine(Policy(work, work, {path: Mode.WRITE}, {}, None), ["true"], {})
    runtime.release(work)


def test_servers_signals_and_unusual_paths_work(work):
    runtime = backend(backend=sandbox_runtime.NAME)
    directory = work / """it's "$é" \\ !"""
    directory.mkdir()
    allowed = policy_for(directory, [(work, Mode.READ)])
    reader, writer = os.pipe()
    script = f"{DAEMON}; trap 'exit 7' TERM; : > ready; while :; do sleep 0.05; done"
    with (
        open(reader) as pipe,
        open(writer, "w"),
        start(runtime, allowed, script, stdin=pipe, stderr=subprocess.DEVNULL) as process,
    ):
        until((directory / "ready").exists)
        process.signal(signal.SIGTERM)
        assert process.exit_code() == 7
        assert not is_unlocked(directory / "lock")
    runtime.release(directory)


def test_the_macos_profile_allows_only_the_policys_paths_and_sockets(work):
    for name in ("public", "secret/own"):
        (work / name).mkdir(parents=True)
    own = work / "secret/own"
    allowed = Policy(own, own, {work: Mode.READ, own.parent: Mode.HIDDEN, own: Mode.WRITE}, {}, None)

    argv, env = sandbox_runtime.MacRuntime(config.Sandbox(network="open"), print).confine(
        allowed, ["true"], {"DYLD_X": "dummy"}
    )

    def paths(rule):
        rules = [each for each in argv[2].split("\n(") if each.startswith(rule)]
        return re.findall(r'subpath "(.*?)"', "".join(rules).replace(str(work), ""))

    assert paths("deny file-read*") == ["/"]
    assert paths("allow file-read*") == ["/public", "/secret/own"]
    assert paths("allow file-write*") == ["/secret/own"]
    assert paths("allow network-outbound") == ["/public", "/secret/own", "/private/var/run/mDNSResponder"]
    assert "(allow network*)" not in argv[2]
    assert "DYLD_X" not in env


def test_the_macos_profile_leads_only_to_listed_ports_and_the_proxy(work):
    reports = []
    runtime = sandbox_runtime.MacRuntime(config.Sandbox(network="none"), reports.append)
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        listed = first.getsockname()[1]
        unlisted = second.getsockname()[1]
        argv, env = runtime.confine(replace(policy_for(work), hosts=(f"localhost:{listed}",)), ["true"], {})
        proxy = urlsplit(env["HTTPS_PROXY"])
        request = b"CONNECT 127.0.0.1:%d HTTP/1.1\r\nHost: x\r\nProxy-Authorization: %s\r\n\r\n"
        for port, status in ((listed, b"200"), (unlisted, b"403")):
            with socket.create_connection((proxy.hostname, proxy.port)) as client:
                client.sendall(request % (port, basic_credentials(proxy.username, proxy.password)))
                assert client.recv(12, socket.MSG_WAITALL).endswith(status)
        runtime.release(work)

    addresses = re.findall(r'\((?:remote|local) \w+ "(.*?)"', argv[2])
    assert set(addresses) == {f"localhost:{listed}", f"localhost:{proxy.port}"}
    assert not re.search("mDNSResponder|trustd", argv[2])
    assert len(reports) == 1


def test_the_default_network_on_macos_lets_tests_listen_and_says_what_that_exposes(work):
    runtime = sandbox_runtime.MacRuntime(config.Sandbox(), print)
    argv, env = runtime.confine(replace(policy_for(work), hosts=()), ["true"], {})
    runtime.release(work)

    assert '(allow network-bind (local ip "*:*"))' in argv[2]
    remote = set(re.findall(r'\(remote \w+ "(.*?)"', argv[2]))
    assert remote == {"localhost:*", f"localhost:{urlsplit(env['HTTPS_PROXY']).port}"}
    assert "can reach your servers on localhost" in runtime.warnings()[0]


def test_zsh_and_claude_code_get_a_usable_temporary_directory(work, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(work / "state"))
    project = Project(work)
    project.store.close()
    repository = Repository(project.path, real_runtime())
    workspaces = Workspaces.open(
        repository, config.Workspace(), config.Sandbox(backend=sandbox_runtime.NAME), print
    )
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    script = 'touch "${TMPPREFIX:-/tmp/zsh}1" && mkdir "${CLAUDE_CODE_TMPDIR:-/tmp}/claude-1" && ls "$TMPDIR"'

    assert workspaces.launcher(worktree).run(script, timeout=120).output.split() == ["claude-1", "zsh1"]
    workspaces.release(worktree)


def test_mktemp_always_gets_a_template_on_macos(sandbox_exec, work, monkeypatch):
    monkeypatch.setattr(
        sandbox_runtime, "_MKTEMP", sandbox_runtime._MKTEMP.replace("/usr/bin/mktemp", "/bin/echo")
    )
    passed = {
        "": "/own/tmp.XXXXXXXXXX",
        "-d": "-d /own/tmp.XXXXXXXXXX",
        "--directory -qt 'a b'": "-d -q /own/a b.XXXXXXXXXX",
        **{explicit: explicit for explicit in ("-d here.XXX", "-p /there", "--tmpdir=/there")},
    }
    runtime = sandbox_runtime.MacRuntime(config.Sandbox(), print)
    script = "; ".join(f"mktemp {each}" for each in passed)
    argv, env = runtime.confine(
        policy_for(work), ["sh", "-c", script], {"PATH": "/usr/bin", "TMPDIR": "/own"}
    )

    assert subprocess.check_output(argv, env=env, text=True).splitlines() == [*passed.values()]
    assert f'subpath "{env["PATH"].partition(":")[0]}"' in argv[2]
    runtime.release(work)
