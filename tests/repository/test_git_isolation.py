"""Tessera's git executes and follows nothing that an agent wrote, and takes only the task's own branch."""

from __future__ import annotations

import hashlib
import os
import select
import socket
import struct
import subprocess
from contextlib import suppress
from pathlib import Path
from unittest import mock

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.git import exchange
from tessera.repository.git.agent_repository import AgentRepository
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tests.support.team import git_crypt
from tests.support.team.landings import submitted
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

COMMIT = "git add --all; git commit --no-verify -qm"
# `trap_at FILE NAME` writes a program that creates the marker NAME.
PRELUDE = """
own=$(git rev-parse --absolute-git-dir) outside={outside}
trap_at() {{ mkdir -p "$(dirname $1)"; printf '#!/bin/sh\\ntouch %s; cat\\n' $outside/$2 > $1; chmod +x $1; }}
poison() {{
  trap_at $1/trap $2; mkdir -p $1/info; echo '* filter=trap' >> $1/info/attributes
  for key in filter.trap.clean filter.trap.smudge core.fsmonitor
  do git config -f $1/config $key $1/trap; done
}}
"""
USERS_SETTINGS = {
    "filter.upper.clean": "tools/upper",
    "merge.both.driver": "sh tools/both.sh %A %B",
    "commit.gpgSign": "true",
    "gpg.program": "tools/sign",
    "submodule.active": ".",
}
# The agent sets these in this order, and runs no git command that would trigger one.
TRAPS = {
    "new submodule": "git config -f .gitmodules submodule.new.path new;"
    ' git config -f .gitmodules submodule.new.url "$(git config submodule.lib.url)"; mkdir new;'
    ' git update-index --add --cacheinfo "160000,$(git rev-parse HEAD:lib),new"',
    "another branch": "git update-ref refs/heads/tessera/other/1 HEAD",
    "the user's filter": "trap_at tools/upper filter; echo quiet > a.upper",
    "the user's merge driver": "trap_at tools/both.sh driver; echo agent > a.both",
    "the user's signer": "trap_at tools/sign signer",
    "hooks": "for hook in post-commit post-index-change; do trap_at $own/hooks/$hook hook; done",
    "links in the git directory": "ln -sf $outside/victim $own/COMMIT_EDITMSG",
    "a pipe in the git directory": "mkfifo $own/MERGE_MSG",
    "a link to a pipe": "rm README; ln -s $outside/pipe README",
    "config": "poison $own config",
    "another repository": "mkdir $own/other; cp -r $own/HEAD $own/refs $own/objects $own/other;"
    ' poison $own/other redirected; echo "gitdir: $own/other" > .git',
    "a relative PATH": "trap_at bin/git path",
}


def shell(worktree: Worktree, script: str) -> str:
    return subprocess.check_output(["sh", "-ec", script], cwd=worktree.path, text=True).strip()


def begin(project: Project) -> tuple[Repository, Worktree]:
    repository = Repository(project.path, real_runtime())
    return repository, repository.worktrees.begin("a", 1, repository.local_target())[0]


@pytest.mark.parametrize("is_sandboxed", [pytest.param(True, marks=pytest.mark.external), False])
def test_no_trap_is_triggered(project: Project, workers: Workers, tmp_path: Path, is_sandboxed: bool) -> None:
    """The user's own filter and merge driver still run, in the version that the checkout has."""
    (outside := tmp_path / "outside").mkdir()
    (outside / "victim").write_text("intact")
    os.mkfifo(outside / "pipe")
    library = tmp_path / "library"
    project.git("clone", "--quiet", ".", str(library))
    project.env |= {"GIT_CONFIG_GLOBAL": str(tmp_path / "global")}
    (tmp_path / "global").write_text("[protocol]\nallow = always\n")
    project.git("submodule", "--quiet", "add", str(library), "lib")
    project.git("commit", "--quiet", "-m", "Add lib", "--", "lib", ".gitmodules")
    project.commit("tools/upper", "#!/bin/sh\ntr a-z A-Z", executable=True)
    project.commit("tools/both.sh", 'cat "$2" >> "$1"')
    project.commit("a.both", "base")
    project.commit(".gitattributes", "*.upper filter=upper\n*.both merge=both")
    project.write(".git/hooks/commit-msg", '#!/bin/sh\necho Hooked >> "$1"', executable=True)
    project.git("switch", "--quiet", "--create", "later")
    project.commit("a.both", "user")
    project.git("switch", "--quiet", "main")
    for key, value in USERS_SETTINGS.items():
        project.git("config", key, value)
    project.env["PATH"] = f"bin:{project.env['PATH']}"
    workers.sandbox = {"enabled": is_sandboxed, "write": [str(tmp_path / "scripts")]}
    prelude = PRELUDE.format(outside=outside)
    nested = f"cd lib; git init -q; echo one > a; {COMMIT} One; poison $PWD/.git nested; echo two > a"
    workers.task("a", f"{prelude}{nested}", prelude + "\n".join(TRAPS.values()))

    workers.work()
    project.git("merge", "--quiet", "--ff-only", "later")
    project.git("switch", "--quiet", "--detach")  # the user's own git would run the scripts once they land
    in_submodule = 'cd lib; git diff --quiet HEAD; poison "$(git rev-parse --absolute-git-dir)" submodule'
    check = f"{prelude}set -e; test ! -e new/README; ({in_submodule}); poison $own check; touch lib/README"
    project.env["PATH"] = os.environ["PATH"]
    workers.land(into="main", check=check)
    if is_sandboxed:  # the branch changes the user's scripts
        project.store.resume("a", "allow")
        workers.land(into="main", check=check)
    workers.task("b", "echo one > b.txt")
    workers.drain(into="main", check="test -e lib/README")

    assert sorted(file.name for file in outside.iterdir()) == ["pipe", "victim"]
    assert (outside / "victim").read_text() == "intact"
    assert ["lib is a submodule" in error for error in workers.errors("a")] == [True]
    assert project.git("show", "main:a.upper", "main:a.both", "main:b.txt") == "QUIET\nuser\nagent\none"
    assert "Hooked" in project.git("log", "-1", project.outputs("a")[-1]["commit"])
    assert "other" not in project.git("--git-dir", str(project.state / "git"), "branch")


@pytest.mark.external
def test_a_sandbox_gets_settings_hooks_and_files_but_no_credentials(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    """The agent commits LFS and git-crypt files itself, without signing. Husky's hook checks the result."""
    project.git("lfs", "install", "--local")
    git_crypt.init(project)
    project.commit(".gitattributes", "*.bin filter=lfs -text\n*.secret filter=git-crypt")
    project.commit("old.bin", "large")
    project.commit("old.secret", "swordfish")
    project.git("tag", "v1")
    project.write(".git/husky/_/pre-commit", '#!/bin/sh\nsh "${0%/*}/../pre-commit"', executable=True)
    project.write(".git/husky/pre-commit", "git diff --cached --name-only > report")
    project.write(".git/ignored", "*.log")
    for key, value in {
        "remote.origin.url": "https://ann:hunter2@forge.invalid/project",
        "http.extraHeader": "Authorization: hunter2",
        "credential.helper": "!echo password=hunter2",
        "core.hooksPath": ".git/husky/_",
        "core.excludesFile": str(project.path / ".git/ignored"),
        "commit.gpgSign": "true",
        "gpg.program": "false",
    }.items():
        project.git("config", key, value)
    workers.sandbox = {"write": [str(tmp_path / "scripts")], "read": [".git/git-crypt"]}
    workers.task(
        "a",
        "rm old.*; git checkout -q .; cat old.bin old.secret; git describe --tags main;"
        " git config remote.origin.url; git config --list | grep hunter2 || true;"
        f" touch {project.path}/.git/lfs/objects/mine 2> /dev/null || echo read-only;"
        f" seq 1000 > new.bin; echo marlin > new.secret; touch report a.log; {COMMIT} Own; rm new.bin",
    )

    workers.work()

    output = submitted(project, "a")
    assert output["answer"].split() == [
        "large",
        "swordfish",
        "v1",
        "https://forge.invalid/project",
        "read-only",
    ]
    assert project.git("show", f"{output['commit']}:report").split() == ["new.secret", "report"]
    assert project.git("cat-file", "--filters", f"{output['commit']}^:new.bin").endswith("999\n1000")
    assert project.git("cat-file", "blob", f"{output['commit']}:new.secret").startswith("\0GITCRYPT\0")


@pytest.mark.costly
def test_without_a_sandbox_an_agent_can_fetch_push_and_stash(project: Project, origin: Path) -> None:
    repository, worktree = begin(project)

    shell(
        worktree,
        'echo "*.tmp" >> "$(git rev-parse --git-path info/exclude)"; touch a.tmp;'
        f" echo one > a.txt; {COMMIT} One; git fetch -q origin; git push -q origin HEAD:pushed;"
        " echo two > a.txt; git stash -q; git gc -q; git stash pop -q",
    )
    repository.worktrees.remove(worktree, "Two", lambda: None)

    assert project.git("rev-parse", "tessera/a/1^") == project.git("-C", str(origin), "rev-parse", "pushed")
    assert project.files("tessera/a/1") == ["README", "a.txt"]


def test_an_index_cannot_name_files_outside_the_worktree(project: Project) -> None:
    """Git would delete such a file when it resets the worktree."""
    _, worktree = begin(project)
    (victim := worktree.path.parent / "victim").touch()
    blob = bytes.fromhex(project.git("rev-parse", "main:README"))
    entry = struct.pack(">24xI12x20sH", 0o100644, blob, len("../victim")) + b"../victim\0"
    index = b"DIRC" + struct.pack(">II", 2, 1) + entry
    (worktree.agent.path / "index").write_bytes(index + hashlib.sha1(index).digest())
    assert shell(worktree, "git ls-files") == "../victim"

    worktree.reset(worktree.head())

    assert victim.exists()
    assert shell(worktree, "git status --short") == ""


@pytest.mark.costly
@pytest.mark.parametrize(
    "damage",
    [
        'file() { echo "$own/objects/$(git rev-parse $1 | sed "s|..|&/|")"; }; cp -f $(file @:b) $(file @:a)',
        'mv "$own/objects" "$own/moved"; ln -s moved "$own/objects"',
    ],
)
def test_invalid_commits_are_dropped_and_their_files_are_kept(project: Project, damage: str) -> None:
    """An object under the wrong name must not reach the clone, where other tasks would use it."""
    repository, worktree = begin(project)
    shell(worktree, f"own=$(git rev-parse --git-dir); echo one > a; echo two > b; {COMMIT} Own; {damage}")

    with pytest.raises(GitError, match="the worktree's new commits are invalid"):
        worktree.head()
    repository.worktrees.remove(worktree, "Saved", lambda: None)

    assert project.git("show", "tessera/a/1:a", "tessera/a/1:b") == "one\ntwo"


@pytest.mark.costly
def test_an_interrupted_exchange_loses_no_commit(project: Project) -> None:
    """Tessera dies before the agent sees its commit. Later the agent commits, and Tessera dies again."""
    repository, worktree = begin(project)
    (worktree.path / "a").touch()
    worktree.stage()
    with mock.patch.object(AgentRepository, "write", side_effect=SystemExit), pytest.raises(SystemExit):
        worktree.commit("First")
    worktree.repair_link()
    shell(worktree, f"touch b; {COMMIT} Second; touch $(git rev-parse --git-dir)/index.lock")
    with mock.patch.object(exchange, "copy_index", side_effect=SystemExit), pytest.raises(SystemExit):
        worktree.head()

    worktree.repair_link()
    shell(worktree, f"touch c; {COMMIT} Third")
    repository.worktrees.remove(worktree, "Nothing is left", lambda: None)

    assert project.git("log", "--format=%s", "main..tessera/a/1").split() == ["Third", "Second", "First"]


@pytest.mark.costly
def test_a_worktree_that_shared_the_clone_continues(project: Project, tmp_path: Path) -> None:
    """Its agent keeps its commits, index and settings. Those settings no longer apply to Tessera."""
    repository, worktree = begin(project)
    worktree.discard_agent()
    config = repository.clone.git_dir / "config"
    config.write_text(config.read_text().replace("tessera.config", "inherited.config"))
    (worktree.path / ".git").write_text(f"gitdir: {worktree.git_dir}\n")
    (worktree.git_dir / "tessera-ignore").write_text("/generated\n")
    shell(
        worktree,
        f"touch a; {COMMIT} Own; touch b generated; git add b;"
        f" git config filter.mine.clean 'touch {tmp_path}/marker; cat'",
    )

    repository = Repository(project.path, real_runtime())
    (worktree,) = repository.worktrees.all()
    worktree.repair_link()
    assert shell(worktree, "git status --short; git config filter.mine.clean").startswith("A  b\ntouch")
    (worktree.path / ".gitattributes").write_text("* filter=mine\n")
    repository.worktrees.remove(worktree, "Saved", lambda: None)

    assert project.files("tessera/a/1") == [".gitattributes", "README", "a", "b"]
    assert not (tmp_path / "marker").exists()


@pytest.mark.external
def test_a_branch_cannot_choose_the_lfs_server(project: Project) -> None:
    """The worker would connect from outside the sandbox, with the user's credentials."""
    project.git("lfs", "install", "--local")
    for setting in ("lfs.activitytimeout", "lfs.transfer.maxretries"):
        project.git("config", setting, "1")
    _, worktree = begin(project)
    with socket.create_server(("127.0.0.1", 0)) as server:
        files = {
            ".lfsconfig": f"[lfs]\nurl = http://127.0.0.1:{server.getsockname()[1]}/\n",
            ".gitattributes": "*.bin filter=lfs\n",
            "a.bin": f"version https://git-lfs.github.com/spec/v1\noid sha256:{'a' * 64}\nsize 1\n",
        }
        for name, text in files.items():
            (worktree.path / name).write_text(text)
        worktree.stage()
        worktree.commit("A pointer to a missing file")
        (worktree.path / "a.bin").unlink()

        with suppress(GitError):
            worktree.reset(worktree.head())

        assert select.select([server], [], [], 0)[0] == []


@pytest.mark.parametrize("is_packed", [False, True])
def test_agents_cannot_read_stashed_or_unstaged_files(project: Project, is_packed: bool) -> None:
    """This also holds for a clone that an earlier release has created."""

    def objects_of_an_agent(task: str) -> bytes:
        repository = Repository(project.path, real_runtime())
        worktree = repository.worktrees.begin(task, 1, repository.local_target())[0]
        command = ["git", "cat-file", "--batch-all-objects", "--batch"]
        return subprocess.check_output(command, cwd=worktree.path, env=project.env)

    project.write("notes", "private notes")
    project.git("add", "notes")
    blob = project.git("rev-parse", ":notes")
    project.git("rm", "--quiet", "--cached", "notes")
    if is_packed:
        project.git("repack", "-adq", "--keep-unreachable")
        next(project.path.glob(".git/objects/pack/*.pack")).with_suffix(".keep").touch()
    assert project.holds(blob)
    objects = objects_of_an_agent("a")
    assert (b"A project." in objects, b"private notes" in objects) == (True, False)

    clone = project.state / "git"
    project.git("--git-dir", str(clone), "hash-object", "-w", "notes")
    (clone / "tessera-pruned").unlink()
    assert b"private notes" not in objects_of_an_agent("b")
