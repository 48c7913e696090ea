"""The repository's commit hooks and the file size limit apply to everything that lands."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.long_runs import cases
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

REJECT_SECRETS = """\
#!/bin/sh
if git diff --cached | grep -q '^+.*hunter2'; then echo 'found a password in the commit'; exit 1; fi
"""
UNCHECKED_COMMIT = "git add --all; git commit --no-verify -qm"


def has_object(project: Project, repository: Path, content: bytes) -> bool:
    """Return True if a repository has a file with this content, whether or not a ref leads to it."""
    command = ["git", "-C", repository, "cat-file", "--batch-all-objects", "--batch"]
    return content in subprocess.run(command, env=project.env, capture_output=True, check=True).stdout


@pytest.mark.costly
@cases("strategy", None, "squash", "rebase")
@pytest.mark.parametrize("finish", [f"{UNCHECKED_COMMIT} Own", "true"])
def test_a_rejected_secret_never_leaves_the_machine(
    project: Project, workers: Workers, origin: Path, strategy: str | None, finish: str
) -> None:
    """The next attempt gets the hook's output and the files, and only its result lands."""
    project.write(".git/hooks/pre-commit", REJECT_SECRETS, executable=True)
    workers.task("a", f"echo one > a.txt; echo hunter2 > settings; {finish}", "echo from-env > settings")

    workers.drain(strategy=strategy, push="origin")

    assert "found a password in the commit" in workers.prompts("a")[1]
    assert project.git("-C", str(origin), "show", "main:a.txt", "main:settings") == "one\nfrom-env"
    assert not has_object(project, origin, b"hunter2")
    assert "hunter2" not in project.git("log", "-p", "-m", "main")


@pytest.mark.costly
@pytest.mark.parametrize("strategy", [None, "rebase"])
def test_a_secret_in_an_earlier_commit_does_not_land(
    project: Project, workers: Workers, origin: Path, strategy: str | None
) -> None:
    """A crash leaves the secret in a commit that no hook has seen, on which the next attempt builds."""
    project.write(".git/hooks/pre-commit", REJECT_SECRETS, executable=True)
    first = "echo one > a.txt; echo hunter2 > settings; exit 1"
    workers.task("a", first, "git merge -q tessera/a/1; git rm -q settings; git commit -qm 'Remove it'")

    workers.drain(strategy=strategy, push="origin")

    assert project.files() == ["README", "a.txt"]
    assert not has_object(project, origin, b"hunter2")


@pytest.mark.costly
def test_a_squash_publishes_none_of_the_agents_commits(
    project: Project, workers: Workers, origin: Path
) -> None:
    """The agent commits a secret and removes it. A branch of the user that it merges stays an ancestor."""
    project.git("branch", "feature", project.git("commit-tree", "-p", "main", "-m", "Feature", "main^{tree}"))
    secret = f"echo hunter2 > settings; {UNCHECKED_COMMIT} Own; git branch backup"
    workers.task(
        "a", f"{secret}; exit 1", "git merge -q tessera/a/1; git merge -q feature; echo from-env > settings"
    )

    workers.drain(strategy="squash", push="origin")

    assert project.git("-C", str(origin), "show", "main:settings") == "from-env"
    assert not has_object(project, origin, b"hunter2")
    assert project.git("log", "-1", "--format=%s", f"{project.outputs('a')[-1]['commit']}^") == "Feature"
    assert project.branches() == ["feature", "main"]


@pytest.mark.costly
def test_a_copied_file_cannot_be_committed(project: Project, workers: Workers, origin: Path) -> None:
    """It is rejected again if the next attempt, which starts with the file staged, leaves it in."""
    project.commit(".gitignore", ".env\nbuilt")
    project.write(".env", "hunter2")
    workers.workspace = {"copy": [".env"]}
    workers.task("a", "touch built; git add --force .env built", "true", "git rm -q --cached .env")

    workers.drain(push="origin")

    assert ["the user's checkout: .env." in error for error in workers.errors("a")] == [True, True]
    assert project.files() == [".gitignore", "README", "built"]
    assert not has_object(project, origin, b"hunter2")


@pytest.mark.costly
@cases("strategy", "squash", "rebase", "merge", always=2)
def test_the_commit_msg_hook_edits_the_message_that_lands(
    project: Project, workers: Workers, strategy: str
) -> None:
    """For example, it adds a sign-off."""
    hook = '#!/bin/sh\ngit interpret-trailers --in-place --trailer "Reviewed-in: 7" "$1"'
    project.write(".git/hooks/commit-msg", hook, executable=True)
    workers.task("a", "echo one > a.txt")

    workers.drain(strategy=strategy)

    assert (
        project.git("log", "-1", "--format=%s %(trailers:key=Reviewed-in)", "main") == "Do a Reviewed-in: 7"
    )


@pytest.mark.costly
@cases("strategy", "merge", "squash", "rebase")
def test_the_agent_can_satisfy_a_commit_msg_hook(project: Project, workers: Workers, strategy: str) -> None:
    """The task's title breaks the convention, so the agent's final message names another subject."""
    hook = "#!/bin/sh\nhead -1 \"$1\" | grep -q '^fix: ' || { echo 'start the subject with fix:'; exit 1; }"
    project.write(".git/hooks/commit-msg", hook, executable=True)
    workers.task("a", "echo one > a.txt", "echo 'Subject: fix: add a file'")

    workers.drain(strategy=strategy)

    assert "start the subject with fix:" in workers.prompts("a")[1]
    assert set(project.git("log", "--format=%s", "user-topic..main").splitlines()) == {"fix: add a file"}
    assert project.files() == ["README", "a.txt"]


@pytest.mark.costly
@pytest.mark.parametrize("ending", ["exit 0", "exit 1", "git add a.txt"])
def test_a_formatters_changes_land(project: Project, workers: Workers, ending: str) -> None:
    """lint-staged stages its changes, pre-commit fails the first run, and simple scripts do neither."""
    hook = f"#!/bin/sh\ngrep -q FORMATTED a.txt && exit 0\necho FORMATTED > a.txt\n{ending}"
    project.write(".git/hooks/pre-commit", hook, executable=True)
    workers.task("a", "echo formatted > a.txt")

    workers.drain(strategy="squash")

    assert (project.git("show", "main:a.txt"), len(workers.prompts("a"))) == ("FORMATTED", 1)
    assert project.branches() == ["main"]


@pytest.mark.costly
@pytest.mark.parametrize("installed_by", ["setup", "user"])
def test_hooks_in_an_ignored_hooks_path_run(project: Project, workers: Workers, installed_by: str) -> None:
    """Husky generates `.husky/_`, which git ignores, and points `core.hooksPath` at it."""
    project.commit(".husky/pre-commit", REJECT_SECRETS)
    install = (
        "mkdir -p .husky/_ && echo '*' > .husky/_/.gitignore"
        " && printf '#!/bin/sh\\nsh \"${0%%/*}/../pre-commit\"\\n' > .husky/_/pre-commit"
        " && chmod +x .husky/_/pre-commit && git config core.hooksPath .husky/_"
    )
    if installed_by == "user":
        project.git("-c", f"alias.install=!{install}", "install")
    else:
        workers.workspace = {"setup": install}
    workers.task("a", "echo hunter2 > settings", "echo from-env > settings")

    workers.drain()

    assert project.git("show", "main:settings") == "from-env"
    assert project.files() == [".husky/pre-commit", "README", "settings"]


def test_an_agent_cannot_turn_hooks_off(project: Project, workers: Workers) -> None:
    """Agents do that to get past a rejection."""
    project.write(".git/hooks/pre-commit", REJECT_SECRETS, executable=True)
    workers.task(
        "a", "git config core.hooksPath /dev/null; echo hunter2 > settings", "echo from-env > settings"
    )

    workers.drain()

    assert project.git("show", "main:settings") == "from-env"


@pytest.mark.costly
@pytest.mark.parametrize("hook", ["#!/bin/sh\nnode_modules/.bin/lint", "#!/missing/python"])
def test_a_hook_that_cannot_start_blocks_the_task(project: Project, workers: Workers, hook: str) -> None:
    """No failure is counted, and the agent's work lands after the hook is fixed."""
    project.write(".git/hooks/pre-commit", hook, executable=True)
    workers.task("a", "echo one > a.txt", "true")

    workers.drain()
    assert "the pre-commit hook fails even without" in workers.problem()
    assert project.files() == ["README"]
    project.write(".git/hooks/pre-commit", "#!/bin/sh", executable=True)
    workers.drain()

    assert project.files() == ["README", "a.txt"]


@pytest.mark.costly
def test_a_worker_that_is_killed_in_a_hook_loses_nothing(project: Project, workers: Workers) -> None:
    """While a hook runs, HEAD points at the task's base. The restarted worker finishes without the agent."""
    kill = '#!/bin/sh\nchmod -x "$0"; kill -9 $(cat "$SCRIPTED_SESSIONS/worker")'
    project.write(".git/hooks/pre-commit", kill, executable=True)
    project.task("a")
    agent = ("sh", "-c", "echo $TESSERA_FENCING_TOKEN > token")
    with project.start("work", "fixes", "--worker", "w", "--once", "--worktree", "--", *agent) as worker:
        Path(project.env["SCRIPTED_SESSIONS"], "worker").write_text(str(worker.pid))
        assert worker.wait() == -signal.SIGKILL
    project.store.release("a", int((project.worktree_path("a+1") / "token").read_text()))

    workers.work(command="false")

    assert (workers.errors("a"), project.round_outputs("a")[0]["files"]) == ([], ["token"])


@pytest.mark.costly
def test_hooks_can_be_turned_off(project: Project, workers: Workers) -> None:
    """With `hooks = false`, Tessera's own commits run none."""
    project.write(".git/hooks/pre-commit", "#!/bin/sh\nexit 1", executable=True)
    workers.task("a", "echo one > a.txt")

    workers.drain(hooks=False)

    assert project.files() == ["README", "a.txt"]


LARGE_FILE_ENDINGS = {
    "left": "true",
    "staged although ignored": "echo dump >> $(git rev-parse --git-dir)/info/exclude; git add --force dump",
    "committed": f"{UNCHECKED_COMMIT} Own",
    "committed and removed": f"{UNCHECKED_COMMIT} Own; git rm -q dump; {UNCHECKED_COMMIT} Removed",
}


def is_stored(project: Project, content: bytes) -> bool:
    """Return True if the user's repository or the private clone has `content`, even without a ref."""
    return any(has_object(project, each, content) for each in (project.path / ".git", project.state / "git"))


@pytest.mark.costly
@pytest.mark.parametrize("finish", LARGE_FILE_ENDINGS.values(), ids=LARGE_FILE_ENDINGS)
def test_a_large_file_is_in_no_history(project: Project, workers: Workers, origin: Path, finish: str) -> None:
    """A large file that the repository already has may still be edited or renamed."""
    project.commit("data", "old\n" * 5_000)
    project.commit("table", "row\n" * 5_000)
    work = "echo new >> data; mv table renamed; seq 10000 > dump"
    workers.task("a", f"{work}; {finish}", "rm -f dump")

    workers.drain(max_file_mb=0.01, push="origin")

    (error,) = workers.errors("a")
    assert "limit of 0.01 MB: dump (" in error
    assert project.files() == ["README", "data", "renamed"]
    assert (project.path / "data").read_text().endswith("new\n")
    assert not has_object(project, origin, b"9999\n10000\n")
    assert not is_stored(project, b"9999\n10000\n")


@pytest.mark.costly
@pytest.mark.parametrize("ending", ["left", "committed"])
def test_unfinished_work_is_saved_without_a_large_file(
    project: Project, workers: Workers, ending: str
) -> None:
    work = f"touch small; seq 10000 > dump; seq 10000 > README; {LARGE_FILE_ENDINGS[ending]}"
    workers.task("a", f"{work}; exit 1", "true")

    workers.drain(max_file_mb=0.01)

    assert project.git("diff", "--name-only", "main", "tessera/a/1") == "small"
    assert not is_stored(project, b"9999\n10000\n")
