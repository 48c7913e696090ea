"""Work lands in repositories with unusual settings, layouts and filters."""

from __future__ import annotations

import os
import random
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tests.support.team import git_crypt
from tests.support.team.project import AGENT, IDENTITY, Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.slow

ADD_FILE = "echo one > a.txt"
SETTINGS = {
    "branch.main.mergeOptions": "--squash",
    "color.diff": "always",
    "color.ui": "always",
    "commit.template": "/missing",
    "core.quotePath": "true",
    "core.safecrlf": "true",
    "diff.external": "false",
    "diff.hidden.textconv": "false",
    "diff.noprefix": "true",
    "format.pretty": "oneline",
    "log.decorate": "full",
    "log.showSignature": "true",
    "merge.ff": "only",
    "merge.verifySignatures": "true",
    "status.showUntrackedFiles": "no",
    "core.autocrlf": "true",
}


@pytest.fixture(scope="module")
def landed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    """A project with many awkward settings at once, after one task has landed in it."""
    project = Project(tmp_path_factory.mktemp("awkward"))
    drive = project.path.with_name("drive")
    unmounted = project.path.with_name("unmounted")
    project.git("worktree", "add", "--quiet", "--detach", str(drive))
    project.git("-C", str(drive), "commit", "--quiet", "--allow-empty", "-m", "Mine")
    drive.rename(unmounted)
    project.git("branch", "tessera")
    project.git("tag", "main")
    project.commit("lib/old.txt", "old")
    project.commit("lib/windows.txt", "one\r")
    project.commit("lib/edited.txt", "one\r")
    project.git("sparse-checkout", "set", "user")
    project.commit(".gitattributes", "*.txt text diff=hidden")
    for name, value in SETTINGS.items():
        project.git("config", name, value)
    for name in ("post-checkout", "post-merge", "post-commit"):
        project.write(f".git/hooks/{name}", "#!/bin/sh\nnode_modules/.bin/setup", executable=True)
    workers = Workers(project)
    workers.task(
        "a", "mkdir docs; cp lib/old.txt docs; echo two > lib/edited.txt; echo one > 'größe [1].txt'"
    )

    with project.store:
        workers.drain(check="test -f lib/old.txt")
        unmounted.rename(drive)
        yield project
    project.user.verify()


def test_display_settings_do_not_change_the_output(landed: Project) -> None:
    """The diff is a plain patch, and files have their true names."""
    (output,) = landed.outputs("a")
    assert "größe [1].txt" in output["files"]
    assert "\ndiff --git a/größe [1].txt b/größe [1].txt\nnew file mode 100644\n" in output["diff"]
    assert output["diff"].endswith("\n-one\r\n+two\n")


def test_merge_settings_do_not_change_the_history(landed: Project) -> None:
    """The branch is merged as usual, and the user's files get the user's line endings."""
    assert landed.git("rev-parse", "refs/heads/main^2") == landed.outputs("a")[0]["commit"]
    assert (landed.path / "größe [1].txt").read_bytes() == b"one\r\n"


def test_a_failing_post_checkout_hook_fails_no_attempt(landed: Project) -> None:
    """Such a hook often needs ignored files, which a new worktree lacks."""
    assert landed.store.task("a").attempts == 2  # the agent's and the lander's
    assert landed.worktrees() == []


def test_a_tag_may_have_the_name_of_the_target(landed: Project) -> None:
    """The task starts from the branch and lands in it. The tag stays where it is."""
    assert landed.outputs("a")[0]["base"] == landed.git("rev-parse", "refs/heads/main^")
    assert landed.files("refs/tags/main") == ["README"]


def test_a_branch_may_be_named_tessera(landed: Project) -> None:
    """Git cannot have both `tessera` and `tessera/…`, so task branches get another prefix."""
    assert landed.outputs("a")[0]["branch"] == "tessera-agents/a/1"
    assert landed.branches() == ["main", "tessera"]


def test_a_sparse_checkout_does_not_limit_agents(landed: Project) -> None:
    """Agents and the check see every file, and the user's checkout stays sparse."""
    assert landed.git("cat-file", "blob", "refs/heads/main:docs/old.txt") == "old"
    assert (landed.status(), list(landed.path.glob("*/*.txt"))) == ([], [])


def test_unnormalized_line_endings_are_not_a_change(landed: Project) -> None:
    """A file committed with CRLF before `.gitattributes` existed looks modified in every worktree."""
    sizes = [
        landed.git("cat-file", "-s", f"refs/heads/main:lib/{name}.txt") for name in ("windows", "edited")
    ]
    assert list(map(int, sizes)) == [len("one\r\n"), len("two\n")]
    assert "lib/windows.txt" not in landed.outputs("a")[0]["files"]


def test_a_worktree_on_an_unmounted_drive_survives(landed: Project) -> None:
    """Its commit is in no ref, so pruning the worktree would lose it."""
    assert landed.git("-C", str(landed.path.with_name("drive")), "log", "-1", "--format=%s") == "Mine"


def test_git_crypt_files_are_readable_and_land_encrypted(project: Project, workers: Workers) -> None:
    """Agents and the check get plain text. Neither a commit nor the store gets it."""
    git_crypt.init(project)
    project.commit(".gitattributes", "*.secret filter=git-crypt diff=git-crypt")
    project.commit("old.secret", "swordfish")
    workers.task("a", "grep -q swordfish old.secret; echo marlin > new.secret")

    workers.drain(check="grep -q marlin new.secret")

    assert project.git("cat-file", "blob", "main:new.secret").startswith("\0GITCRYPT\0")
    assert (project.path / "new.secret").read_text() == "marlin\n"
    assert "marlin" not in project.outputs("a")[0]["diff"]


def test_lfs_files_are_checked_out_committed_and_pushed(
    project: Project, workers: Workers, origin: Path
) -> None:
    """The size limit applies to what git stores, which is only a pointer."""
    project.git("lfs", "install", "--local")
    project.commit(".gitattributes", "*.bin filter=lfs diff=lfs merge=lfs -text")
    project.commit("old.bin", "content")
    workers.task("a", "grep -q content old.bin; seq 10000 > new.bin")

    workers.drain(check="grep -q 9999 new.bin", push="origin", max_file_mb=0.01)

    pointer = project.git("-C", str(origin), "cat-file", "blob", "main:new.bin")
    assert pointer.startswith("version https://git-lfs")
    (uploaded,) = origin.glob(f"lfs/objects/*/*/{pointer.split('sha256:')[1].split()[0]}")
    assert uploaded.read_bytes() == (project.path / "new.bin").read_bytes()


@pytest.mark.parametrize("is_configured", [True, False])
def test_commits_use_the_identity_of_the_checkout(
    project: Project, workers: Workers, tmp_path: Path, is_configured: bool
) -> None:
    """`includeIf "gitdir:…"` matches the checkout and not the private clone. Without any, Tessera commits."""
    (tmp_path / "work.config").write_text("[user]\nname = Ann at work\nemail = ann@work.example\n")
    (tmp_path / "global.config").write_text(
        "[user]\nname = Ann\nemail = ann@example.org\n"
        f'[includeIf "gitdir:{project.path}/"]\npath = work.config\n'
        if is_configured
        else "[user]\nuseConfigOnly = true\n"
    )
    for name in IDENTITY.keys() - {"GIT_CONFIG_SYSTEM"}:
        del project.env[name]
    project.env["GIT_CONFIG_GLOBAL"] = str(tmp_path / "global.config")
    own_commit = "git commit -nqm Own --allow-empty" if is_configured else "true"
    workers.task("a", f"{own_commit}; {ADD_FILE}")

    workers.drain()

    expected = "ann@work.example" if is_configured else "tessera@localhost"
    assert set(project.git("log", "--format=%ae %ce", "user-topic..main").split()) == {expected}


@pytest.mark.parametrize("option", ["--depth=1", "--filter=blob:none", "--filter=tree:0"])
def test_shallow_and_partial_clones(project: Project, workers: Workers, origin: Path, option: str) -> None:
    """The remote's newer commits are fetched, and the result is pushed."""
    for text in ("one", "two"):
        project.commit("history.txt", text)
    project.git("push", "--quiet", "origin", "main")
    project.git("-C", str(origin), "config", "uploadpack.allowFilter", "true")
    workers.checkout = origin.with_name("incomplete")
    project.git("clone", "--quiet", option, origin.as_uri(), str(workers.checkout))
    project.commit("history.txt", "three")
    project.git("push", "--quiet", "origin", "main")
    workers.task("a", "cp history.txt a.txt")

    workers.drain(push="origin", check="exit 0")

    assert project.git("-C", str(origin), "show", "main:a.txt") == "three"
    assert (workers.checkout / "a.txt").read_text() == "three\n"


def test_sha256_repository_in_an_unusual_path(tmp_path: Path) -> None:
    """The path has a space, a quote and an umlaut, and the target branch is named `tessera`."""
    project = Project(tmp_path / "Ann's größe", "--object-format=sha256")
    project.git("branch", "--move", "tessera")
    workers = Workers(project)
    workers.task("a", f"{ADD_FILE}; git add .; git commit -qm 'Add a'; echo two > b.txt")

    with project.store:
        workers.drain(strategy="squash", check="test -f b.txt")

    assert project.files("tessera") == ["README", "a.txt", "b.txt"]
    project.user.verify()


def test_a_bare_repository_is_used_through_a_worktree(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    """In the directory above the worktrees, the error says where to go."""
    top = tmp_path / "top"
    project.git("clone", "--quiet", "--bare", ".", str(top / ".bare"))
    (top / ".git").write_text("gitdir: ./.bare\n")
    project.git("-C", str(top), "worktree", "add", "--quiet", "main", "main")
    with pytest.raises(InvalidRequest, match=r"is a bare repository.*run this in one of its worktrees"):
        Checkout(top)
    workers.checkout = top / "main"
    workers.task("a", ADD_FILE)

    workers.drain()

    assert (top / "main" / "a.txt").read_text() == "one\n"


def test_an_interrupted_copy_leaves_no_partial_commit(project: Project) -> None:
    """The private clone takes a commit's presence as proof that its files are there too."""
    repository = Repository(project.path, real_runtime())
    project.commit("large.txt", random.Random(0).randbytes(100_000).hex())
    limited = project.write(
        ".git/bin/git", f'#!/bin/sh\nulimit -f 20\nexec {shutil.which("git")} "$@"', executable=True
    )
    git = repository.clone.git
    repository.clone.git = replace(git, env={**git.env, "PATH": f"{limited.parent}:{os.environ['PATH']}"})
    with pytest.raises(GitError):
        repository.local_target()
    repository.clone.git = git

    assert git.succeeds("cat-file", "-e", f"{repository.local_target()}:large.txt")


def test_an_old_git_is_refused(project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names both versions."""
    (tmp_path / "git").write_text("#!/bin/sh\necho git version 2.30.2\n")
    (tmp_path / "git").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    with pytest.raises(InvalidRequest, match=r"need git 2\.31 or newer, but this is git version 2\.30\.2"):
        Checkout(project.path)


def test_a_waiting_task_continues_after_the_checkout_moves(project: Project, workers: Workers) -> None:
    """The agent resumes its conversation with the file that it wrote before it asked."""
    project.task("asks", "write a.txt one", "run cp a.txt b.txt")
    workers.work(program=AGENT, answer_wait_seconds=0)
    project.path = workers.checkout = project.path.rename(project.path.with_name("renamed"))
    project.user.move_to(project.path)
    (question,) = project.store.questions(open=True).questions
    project.store.answer(question.question_id, "allow")

    workers.work(program=AGENT)
    workers.land()

    assert (project.files(), workers.errors("asks")) == (["README", "a.txt", "b.txt"], [])


def test_a_copy_of_the_checkout_is_independent(project: Project, workers: Workers, tmp_path: Path) -> None:
    """Work lands in the checkout in which the team runs, and never in the other one."""
    workers.task("a", ADD_FILE)
    workers.drain(check="exit 0")
    copy = shutil.copytree(project.path, tmp_path / "copy", symlinks=True)
    workers.checkout = copy
    workers.task("b", "echo one > b.txt")

    workers.drain(check="exit 0")

    assert sorted(file.name for file in copy.glob("*.txt")) == ["a.txt", "b.txt"]
    assert project.files() == ["README", "a.txt"]
    assert len(list(project.state.parent.iterdir())) == 2
