"""What programs need from the macOS sandbox. The profile comes from the real library, but is not enforced."""

import asyncio
import os
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from tessera.core.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.sandbox import sandbox_runtime
from tessera.team.agents.acp_client.acp_process import AcpProcess
from tessera.team.agents.launching import programs
from tessera.team.agents.launching.choices import choices_of
from tessera.team.setup import agreed_settings
from tessera.team.verification.baseline import digest_of
from tests.repository.sandbox_base import base  # noqa: F401
from tests.repository.sandbox_commands import policy_for
from tests.support.platforms import simulating
from tests.support.team.sandbox_scenario import RUNTIME_PROGRAMS
from tests.support.team.sandbox_worktrees import prepared, script
from tests.support.waiting import until

RULE = '(allow mach-lookup (global-name "com.example.service"))'
# Confines nothing, but fails a command if the profile lacks a service that it needs.
SANDBOX_EXEC = """
profile=$2; shift 2
needs() {{ case $profile in *"$1"*) ;; *) echo "$1: Operation not permitted" >&2; exit 1 ;; esac; }}
case $* in
  *fs.watch*) needs com.apple.FSEvents ;;
  *"git status"* | *--version) needs com.example.service ;;
esac
echo "$JAVA_TOOL_OPTIONS" >> {log}
exec "$@"
"""
TESSERA_ON_MACOS = """
import runpy, sys
from tessera.repository.sandbox import sandbox_runtime
sandbox_runtime.SANDBOX_EXEC = sys.argv.pop(1)
sandbox_runtime.probe_problem = lambda _: None
runpy.run_module("tessera.cli.main", run_name="__main__")
"""


async def connect_and_close(process):
    await process.connect(SimpleNamespace(), print)
    await process.close()


def parsed(lines=""):
    return config.parse(f'[[agents]]\nprogram = "claude"\n[sandbox]\n{lines}'.encode(), Path("swarm.toml"))


@pytest.mark.external
@pytest.mark.parametrize("network", ["packages", "open", "none"])
def test_the_profile_serves_watchers_and_chromium_but_hides_the_users_directories(
    request, monkeypatch, network
):
    monkeypatch.setenv("PATH", str(RUNTIME_PROGRAMS), prepend=os.pathsep)
    work = request.getfixturevalue("base")
    runtime = sandbox_runtime.MacRuntime(config.Sandbox(network=network, seatbelt=(RULE,)), print)
    allowed = replace(policy_for(work), hosts=None if network == "open" else ())

    (_, _, profile, *_), env = runtime.confine(allowed, ["true"], {"HOME": "/own", "TMPDIR": "/own/tmp"})
    runtime.release(work)

    (rule,) = (line for line in profile.splitlines() if "mach-register" in line)

    def may_register(name):
        patterns = re.findall(r'regex #"(.*?)"', rule)
        prefixes = tuple(re.findall(r'prefix "(.*?)"', rule))
        return name.startswith(prefixes) or any(re.search(pattern, name) for pattern in patterns)

    browsers = ("org.chromium.Chromium", "com.google.Chrome", "com.google.chrome.for.testing")
    assert all(may_register(f"{browser}.MachPortRendezvousServer.596") for browser in browsers)
    assert not any(map(may_register, ("com.google.Chrome.apps.1A", "com.apple.pasteboard.1")))
    assert '(allow mach-lookup (global-name "com.apple.FSEvents"))' in profile
    assert profile.endswith(RULE)
    assert "var/folders" not in profile
    assert (env["xcrun_db"], env["MAC_CHROMIUM_TMPDIR"]) == ("/own/tmp/xcrun_db", "/own/tmp")


@pytest.mark.external
def test_set_up_names_what_fails_and_a_rule_repairs_it(team, project, tmp_path):
    log = tmp_path / "log"
    script(tmp_path / "sandbox-exec", SANDBOX_EXEC.format(log=log))
    script(team.home / "bin/gemini", "exit 0")
    env = project.env | simulating("darwin") | {"PATH": f"{RUNTIME_PROGRAMS}:{project.env['PATH']}"}

    def set_up(**sandbox):
        project.write_config({"program": "gemini"}, sandbox=sandbox, landing={"preflight": "skip"})
        argv = [sys.executable, "-c", TESSERA_ON_MACOS, tmp_path / "sandbox-exec", "team", "--yes"]
        return subprocess.run(argv, cwd=project.path, env=env, capture_output=True, text=True, check=False)

    failed = set_up()
    assert failed.returncode, failed.stderr
    causes = re.findall(r"could not (.*): exit code 1\s+com.example.service", failed.stderr)
    assert causes == ["run git", "start gemini"], failed.stderr
    assert team.records.consent() is None

    repaired = set_up(seatbelt=[RULE])
    assert repaired.returncode == 0, repaired.stderr
    assert "com.example.service" in repaired.stdout + repaired.stderr  # the user agrees to it
    assert ["-Djava.net.preferIPv4Stack=true" in line for line in log.read_text().splitlines()] == [True] * 4
    assert project.worktrees() == []


def test_a_rule_needs_consent_and_its_absence_changes_no_digest(tmp_path):
    plain = agreed_settings.as_agreed_to(parsed(), tmp_path)
    with_rule = agreed_settings.as_agreed_to(parsed(f"seatbelt = ['{RULE}']"), tmp_path)
    consent = agreed_settings.renewed(None, tmp_path, plain)

    assert b"seatbelt" not in msgspec.json.encode(plain)
    assert agreed_settings.changes(consent, plain) == []
    assert agreed_settings.changes(consent, with_rule) == ["sandbox.seatbelt"]
    assert (
        agreed_settings.agreed(agreed_settings.renewed(None, tmp_path, with_rule)).sandbox
        == with_rule.sandbox
    )
    assert digest_of(plain) != digest_of(with_rule)
    with pytest.raises(InvalidRequest, match="`seatbelt` has an invalid rule"):
        parsed('seatbelt = ["com.example.service"]')


@pytest.mark.external
@pytest.mark.parametrize(
    ("platform", "mode", "used_mode", "writable"),
    [
        ("darwin", "read-only", "agent-full-access", "home"),
        ("darwin", "workspace-write", "agent-full-access", "home worktree git cache"),
        ("linux", "read-only", "read-only", "home worktree git cache"),
    ],
)
def test_codex_starts_no_second_seatbelt(project, tmp_path, monkeypatch, platform, mode, used_mode, writable):
    """Bubblewrap enforces the policy here, and a script stands in for Codex."""
    places = {"home": "~", "worktree": ".", "git": "$(git rev-parse --git-dir)", "cache": "$TESSERA_CACHE_A"}
    writes = "; ".join(f"touch {path}/new 2>&- && echo {name}" for name, path in places.items())
    script(tmp_path / "bin/codex-acp", f"grep -q project README && echo $({writes}) >&2")
    script(tmp_path / "bin/codex", "")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    monkeypatch.setenv("CODEX_HOME", str(tmp_path / "codex"))
    workspaces, worktree = prepared(project, caches={"a": ""})
    monkeypatch.setattr("tessera.repository.sandbox.sandbox.sys", SimpleNamespace(platform=platform))

    program = programs.program_for(choices_of(config.Agents("codex", mode=mode))[0], workspaces, print)
    process = AcpProcess(program, workspaces, worktree, {}, tmp_path / "stderr")
    until(process.log.read_text)
    asyncio.run(connect_and_close(process))
    workspaces.release(worktree)

    assert (program.mode, process.log.read_text().strip()) == (used_mode, writable)
