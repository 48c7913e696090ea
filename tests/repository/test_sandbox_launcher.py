"""A sandboxed worktree behaves like an ordinary one. test_sandbox.py tests what the sandbox prevents."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.sandbox import policy, toolchains
from tessera.repository.sandbox.policy import Mode
from tessera.repository.sandbox.sandbox import Sandbox
from tests.support.team.sandbox_worktrees import prepared, script


@pytest.mark.external
def test_commands_find_the_users_tools_and_share_the_private_directories(project, tmp_path, monkeypatch):
    home = tmp_path / "someone"
    script(home / "apps/tool-1.0/bin/tool", 'cat "$(dirname "$(readlink -f "$0")")/../lib/data"')
    script(home / "apps/tool-1.0/lib/data", "the library")
    (home / ".local/bin").mkdir(parents=True)
    (home / ".local/bin/tool").symlink_to("../../apps/tool-1.0/bin/tool")
    (home / ".npmrc").write_text("registry")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("PATH", f"{home}/.local/bin:{os.environ['PATH']}")
    monkeypatch.setenv("WANTED", "on request")
    workspaces, worktree = prepared(
        project,
        {"read": ("~/.npmrc",)},
        setup="echo once >> ~/setup; echo temporary > $TMPDIR/file; echo cached > $TESSERA_CACHE_BUILD/file",
        env={"COPY": "${WANTED}", "LD_LIBRARY_PATH": "${TESSERA_WORKTREE}/lib"},
        caches={"build": ""},
    )
    workspaces.prepare(worktree)
    launcher = workspaces.launcher(worktree)

    result = launcher.run(
        "~/.local/bin/tool | tail -1; cat ~/setup $TMPDIR/file $TESSERA_CACHE_BUILD/file ~/.npmrc;"
        ' echo " $COPY ${WANTED:-unset} ${LD_LIBRARY_PATH#$PWD/}"',
        timeout=500,
    )

    assert result.output == "the library\nonce\ntemporary\ncached\nregistry on request unset lib"
    assert "LD_LIBRARY_PATH" not in launcher.command(["true"]).env  # bwrap would load the worktree's code
    assert launcher.run(["sh", "-lc", "tool | tail -1"], timeout=500).output == "the library"
    assert launcher.run(["no-such-program"], timeout=500).code == 127
    workspaces.remove(worktree, "Work")
    assert not worktree.private.exists()


@pytest.mark.external
def test_a_command_gets_time_to_stop(project):
    workspaces, worktree = prepared(project)
    command = "trap 'echo saved > file; exit 7' TERM; echo ready; while :; do sleep 0.05; done"
    reader, writer = os.pipe()
    process = workspaces.launcher(worktree).start(
        ["sh", "-c", command], stdout=writer, stderr=subprocess.DEVNULL
    )
    os.close(writer)
    with process, open(reader) as output:
        assert output.readline() == "ready\n"
        process.signal(signal.SIGTERM)
        assert process.exit_code() == 7
    assert (worktree.path / "file").read_text() == "saved\n"


def test_an_unavailable_sandbox_is_refused_with_its_cure(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(InvalidRequest, match=r"(?s)install bubblewrap.*enabled = false"):
        Sandbox.open(config.Sandbox(backend="bubblewrap"), print)
    assert Sandbox.open(config.Sandbox(enabled=False), print) is None


def test_rules_apply_to_real_paths_and_ignore_links_that_a_sandbox_can_write(tmp_path):
    for name in ("real/secret", "work", "other"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "alias").symlink_to("real")
    (tmp_path / "work/planted").symlink_to(tmp_path / "other")
    rules = {
        "alias": Mode.READ,
        "real/secret": Mode.HIDDEN,
        "work": Mode.WRITE,
        "work/planted": Mode.READ,
        "missing": Mode.READ,
    }

    paths, links = policy.resolve((tmp_path / name, mode) for name, mode in rules.items())

    assert {str(path.relative_to(tmp_path)): mode for path, mode in paths.items()} == {
        "real": Mode.READ,
        "real/secret": Mode.HIDDEN,
        "work": Mode.WRITE,
    }
    assert links == {tmp_path / "alias": "real"}


def test_a_directory_on_the_path_does_not_reveal_the_home_or_another_project(tmp_path):
    for name in ("bin", "lib", ".local/bin", ".local/lib", "other/bin", "other/lib", "other/.git"):
        (tmp_path / name).mkdir(parents=True)
    path = ":".join(str(tmp_path / name) for name in ("", "bin", ".local/bin", "other/bin"))

    found = toolchains.find({"PATH": path}, tmp_path, Path("/state"))

    inside = {str(path.relative_to(tmp_path)) for path in found if path.is_relative_to(tmp_path)}
    assert inside == {"bin", ".local/bin", ".local/lib", "other/bin"}


def test_variables_with_credentials_are_passed_only_on_request():
    env = {"LANG": "C", "GH_TOKEN": "x", "PIP_INDEX_URL": "https://a:b@index.invalid", "TESSERA_KEY": "x"}

    assert list(toolchains.passed_variables(env, [])) == ["LANG"]
    assert list(toolchains.passed_variables(env, ["*"])) == ["LANG", "GH_TOKEN", "PIP_INDEX_URL"]
