"""The update of the user's checkout: beside their git commands, with unusual files, and when interrupted."""

from __future__ import annotations

import errno
import json
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tessera.changes.assignments import Merge
from tessera.core.locations import checkout_update
from tessera.core.runtime import real_runtime
from tessera.landing import uncommitted
from tessera.repository import blockers
from tessera.repository.git import checkout_recovery, trees
from tessera.repository.git.checkout_files import CheckoutFiles
from tessera.repository.git.command import GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.git.target_branch import TargetBranch, UncommittedFiles
from tests.repository.checkout_updates import Killed, Update, killed_at, shell
from tests.support.team.landings import QUEUE, finish, land, outcome, problem
from tests.support.team.project import Project
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly


@contextmanager
def paused(project, tmp_path, *command):
    """Run a git command of the user's, which waits in its filter or editor until the block ends."""
    wait = f"touch {tmp_path}/paused; until test -e {tmp_path}/continue; do sleep 0.02; done"
    settings = ("-c", f"filter.slow.smudge={wait}; cat", "-c", f"core.editor={wait}; echo Mine >")
    (project.path / ".git/info/attributes").write_text("* filter=slow\n")
    env = {name: value for name, value in project.env.items() if name != "GIT_EDITOR"}
    with subprocess.Popen(["git", *settings, *command], cwd=project.path, env=env) as process:
        try:
            until((tmp_path / "paused").exists, "git to pause")
            yield
        finally:
            (tmp_path / "continue").touch()
    assert process.returncode == 0


def beside(project, tmp_path, update, monkeypatch, *command):
    """Start `update` during a command, and let that continue once the update has met it."""
    met = []
    held = checkout_recovery.hold_locks
    monkeypatch.setattr(checkout_recovery, "BUSY_SECONDS", 600)
    monkeypatch.setattr(checkout_recovery, "hold_locks", lambda *args: met.append(True) or held(*args))
    with ThreadPoolExecutor(1) as pool:
        with paused(project, tmp_path, *command):
            result = pool.submit(update.run)
            until(lambda: len(met) > 1 or result.done(), "the update to wait")
        has_moved = result.result()
    project.user.record()
    return has_moved


@pytest.fixture
def diverged(project):
    """The branch `release` is one commit behind `main`."""
    project.git("branch", "release")
    project.commit("README", "Newer.")
    return project


def test_a_switch_to_another_branch_does_not_take_the_landing_along(diverged, tmp_path, monkeypatch):
    release = diverged.git("rev-parse", "release")
    update = Update(diverged, "echo one > a")

    assert beside(diverged, tmp_path, update, monkeypatch, "switch", "--quiet", "release")

    assert diverged.git("rev-parse", "main", "release").split() == [update.after, release]
    assert (diverged.status(), (diverged.path / "a").exists()) == ([], False)


def test_a_switch_to_the_target_gets_the_landed_files(diverged, tmp_path, monkeypatch):
    diverged.git("switch", "--quiet", "release")
    update = Update(diverged, "echo one > a")

    assert beside(diverged, tmp_path, update, monkeypatch, "switch", "--quiet", "main")

    assert (diverged.status(), (diverged.path / "a").read_text()) == ([], "one\n")


def test_a_reset_stands(diverged, tmp_path, monkeypatch):
    update = Update(diverged, "echo one > a")

    assert not beside(diverged, tmp_path, update, monkeypatch, "reset", "--quiet", "--keep", "HEAD~1")

    assert diverged.git("rev-parse", "main") == diverged.git("rev-parse", "release")


def test_a_commit_message_delays_the_landing(project, tmp_path, monkeypatch):
    """A plain commit holds no lock while its editor is open."""
    monkeypatch.setattr(checkout_recovery, "BUSY_SECONDS", 0)
    finish(project, {"a": {"a": "text"}})
    project.git("config", "alias.save", "commit --quiet")

    with paused(project, tmp_path, "save"):
        assert not (project.path / ".git/index.lock").exists()
        land(project)
        assert "your `git commit` is still running" in problem(project, "a")
    project.user.record()
    land(project)

    assert outcome(project, "a")["landed"] == project.git("rev-parse", "main")
    assert "Mine" in project.git("log", "--format=%s").split("\n")


def test_a_command_that_only_reads_or_works_elsewhere_delays_nothing(project, tmp_path, monkeypatch):
    monkeypatch.setattr(checkout_recovery, "BUSY_SECONDS", 0)
    update = Update(project, "echo one > a")
    other = str(tmp_path / "user-worktrees/present")

    with (
        paused(project, tmp_path, "-C", other, "commit", "--quiet", "--allow-empty"),
        subprocess.Popen(["git", "cat-file", "--batch"], cwd=project.path, stdin=subprocess.PIPE),
    ):
        assert update.run()
    project.user.record()


def test_a_command_that_starts_during_the_update_changes_nothing(project, monkeypatch):
    """`git switch --create` takes no lock on the index, and would leave the change staged on its branch."""
    project.git("branch", "topic", project.git("commit-tree", "-m", "Topic", "-p", "main", "main^{tree}"))
    update = Update(project, "echo one > a")
    move = TargetBranch._move_branch
    codes = []

    def interfere(*arguments):
        for command in (
            "switch --create idea",
            "commit -m Mine",
            "stash",
            "reset --soft HEAD",
            "merge --no-ff topic",
        ):
            run = subprocess.run(["git", *command.split()], cwd=project.path, env=project.env, check=False)
            codes.append(run.returncode)
        move(*arguments)

    monkeypatch.setattr(TargetBranch, "_move_branch", interfere)

    assert update.run()
    assert len(list(filter(None, codes))) == 5
    assert not (project.path / ".git/MERGE_HEAD").exists()
    assert project.git("rev-parse", "HEAD", "HEAD@{1}").split() == [update.after, update.before]


def test_an_edit_at_the_last_moment_is_kept(project, monkeypatch):
    project.commit("a", "old")
    project.commit("z", "old")
    update = Update(project, "echo new | tee a z")
    save = checkout_update.save
    monkeypatch.setattr(checkout_update, "save", lambda *args: project.write("z", "mine") and save(*args))

    assert "z is being edited" in update.obstacle()

    assert (project.status(), update.incomplete()) == (["M z"], "")


@pytest.fixture
def reshaping(project):
    """An update in which files, directories, links and submodules take each other's places."""
    shell(
        project,
        """mkdir -p to-file/deep to-link to-submodule gone/deep shared submodule; ln -s shared link
        echo old | tee to-directory to-file/deep/x to-link/x to-submodule/x gone/deep/x shared/x script
        git add to-* gone shared link script
        git update-index --add --cacheinfo 160000,$(git rev-parse HEAD),submodule
        git commit --quiet -m Shapes""",
    )
    project.user.record()
    return Update(
        project,
        """mv to-link moved; rm -r to-* gone link submodule; mkdir to-directory to-submodule
        ln -s moved to-link; cp -r shared link; chmod +x script
        echo new | tee to-directory/new to-file ':odd [1]' "$(printf 'not\\377utf8')"
        git add --all; git update-index --add --cacheinfo 160000,$(git rev-parse HEAD),to-submodule""",
    )


def is_clean(project):
    """Return True if the files match HEAD, and not merely because git skips some."""
    flags = {line[0] for line in project.git("ls-files", "-v").splitlines()}
    return (project.status(), flags, list(project.path.glob(".git/*.lock"))) == ([], {"H"}, [])


def test_paths_change_their_kind(project, reshaping):
    assert reshaping.run()

    assert is_clean(project)
    assert not (project.path / "gone").exists()
    assert project.git("diff-files", "--name-only") == "user/edited"  # the index knows the new files
    assert not (project.path / ".git/tessera-update").exists()


def test_changes_of_kind_are_undone(project, reshaping):
    with killed_at(project, TargetBranch, "_move_branch"), pytest.raises(Killed):
        reshaping.run()

    reshaping.recover()

    assert is_clean(project)


def test_what_the_user_does_while_the_update_waits_counts(project, monkeypatch):
    """They widen a sparse checkout and build, after git has written the new files."""
    project.commit("outside/old", "old")
    project.git("sparse-checkout", "init", "--cone")
    project.git("sparse-checkout", "set", "user")
    update = Update(project, "echo new | tee outside/old README")
    held = checkout_recovery.hold_locks
    commands = ["touch .git/built", "git sparse-checkout disable"]
    monkeypatch.setattr(
        checkout_recovery, "hold_locks", lambda *args: shell(project, commands.pop()) or held(*args)
    )

    assert update.run()

    project.user.record()
    assert is_clean(project)
    assert (project.path / "README").stat().st_mtime_ns >= (project.path / ".git/built").stat().st_mtime_ns


def test_a_file_on_another_disk_is_replaced(project, monkeypatch):
    """As in a container's volume, or a linked worktree."""
    rename = Path.replace

    def within_one_disk(source, target):
        if (".git" in source.parts) != (".git" in target.parts):
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        return rename(source, target)

    monkeypatch.setattr(Path, "replace", within_one_disk)

    assert Update(project, "echo new | tee README run; chmod +x run; ln -s run link").run()
    assert is_clean(project)


def test_the_git_directory_may_be_elsewhere(project, tmp_path):
    """As for a repository that is a submodule."""
    clone = tmp_path / "clone"
    update = Update(project, "echo one > a")
    project.git("clone", "--quiet", f"--separate-git-dir={tmp_path}/elsewhere", ".", str(clone))
    repository = Repository(clone, real_runtime())
    repository.clone.git.fetch(tmp_path / "work", update.after)

    target = TargetBranch(repository.checkout, repository.clone, "main", real_runtime())

    assert target.fast_forward(update.before, update.after)
    assert (clone / "a").read_text() == "one\n"


def test_local_attributes_and_settings_apply(project):
    project.write(".gitattributes", "a eol=crlf filter=off")
    project.git("config", "filter.off.smudge", "tr a-z A-Z")
    project.git("config", "--add", "filter.off.smudge", "")

    assert Update(project, "echo one > a").run()

    assert (project.path / "a").read_bytes() == b"one\r\n"


@pytest.mark.parametrize(
    ("mine", "expected"),
    [
        ("echo mine > old", "commit or stash old"),
        ("rm old", "commit or stash old"),
        ("echo mine > old; git add old; echo old > old", "commit or stash old"),
        ("git update-index --skip-worktree old; echo mine > old", "old, which git hides"),
        ("git update-index --assume-unchanged old; echo mine > old", "old, which git hides"),
        ("mkdir -p new/file; echo mine > new/file/notes", "new/file/notes, which git does not track"),
        ("echo mine > new; echo new >> .git/info/exclude", "new, which git does not track"),
        ("ln -s .. new", "new, which git does not track"),
        ("git rev-parse HEAD > .git/MERGE_HEAD", "a merge is in progress"),
        ("touch .git/index.lock", "index.lock exists"),
        ("touch .git/refs/heads/main.lock", "main.lock exists"),
    ],
)
def test_the_users_work_is_in_the_way(project, mine, expected, monkeypatch):
    monkeypatch.setattr(checkout_recovery, "BUSY_SECONDS", 0)
    project.commit("old", "old")
    update = Update(project, "echo new > old; mkdir new; echo new > new/file")
    shell(project, mine)
    status = project.status()

    assert expected in update.obstacle()
    assert project.status() == status


@pytest.mark.parametrize("ending", ["git add old; git commit -qm Merge", "git merge --abort"])
def test_a_change_to_uncommitted_files_can_resolve_the_users_conflict(tmp_path, monkeypatch, ending):
    """The index and the merge stay as they are, so the user can finish or abort it."""
    project = Project(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", project.env["XDG_STATE_HOME"])
    project.store.close()
    shell(
        project, "git stash -qu; git switch -qc other; echo theirs > old; git add old; git commit -qm Theirs"
    )
    shell(project, "git switch -q main; echo ours > old; git add old; git commit -qm Ours; ! git merge other")
    repository = Repository(project.path, real_runtime()).toward(Merge("main", is_uncommitted=True))
    uncommitted.update_target(repository)
    before = repository.local_target()
    git = repository.clone.git
    blob = git.text("hash-object", "-w", "--stdin", stdin=b"both\n")
    after = git.text(
        "commit-tree",
        "-p",
        before,
        "-m",
        "Resolve",
        trees.edited(git, before, {"old": f"100644 blob {blob}"}),
    )
    git_files = [
        project.path / ".git" / name for name in ("index", "MERGE_HEAD", "MERGE_MSG", "refs/heads/main")
    ]
    contents = [file.read_bytes() for file in git_files]

    assert UncommittedFiles(repository.checkout, repository.clone, "main", real_runtime()).fast_forward(
        before, after
    )

    assert [file.read_bytes() for file in git_files] == contents
    shell(project, ending)
    assert (project.path / "old").read_text() == ("ours\n" if "abort" in ending else "both\n")
    assert project.status() == []


@pytest.mark.parametrize(
    "ignore", ["echo /local.ini > .gitignore; echo /conf/ >> .gitignore", "echo '*.ini' > .gitignore"]
)
def test_a_file_that_is_untracked_and_ignored_stays(project, ignore):
    """The user's edits to it delay nothing."""
    for name in ("local.ini", "conf/deep/db.ini", "obsolete"):
        project.commit(name, "old")
    update = Update(project, f"git rm --quiet -r --cached local.ini conf; rm obsolete; {ignore}")
    project.write("local.ini", "mine")

    update.target.require_clear(update.before, update.after)
    assert update.run()

    assert [(project.path / name).read_text() for name in ("local.ini", "conf/deep/db.ini")] == [
        "mine\n",
        "old\n",
    ]
    assert (project.status(), (project.path / "obsolete").exists()) == ([], False)


def test_filters_run_in_the_checkout_with_the_new_attributes(project):
    project.commit("shout.sh", "tr a-z A-Z")
    project.git("config", "filter.shout.smudge", "sh ./shout.sh")
    project.git("config", "filter.shout.clean", "tr A-Z a-z")

    assert Update(project, "echo 'a filter=shout' > .gitattributes; echo quiet > a").run()

    assert ((project.path / "a").read_text(), project.status()) == ("QUIET\n", [])


def test_a_sparse_checkout_stays_sparse(project):
    project.commit("outside/old", "old")
    project.git("sparse-checkout", "init", "--cone")
    project.git("sparse-checkout", "set", "user")

    assert Update(project, "echo new | tee outside/old outside/new README").run()

    assert (project.status(), (project.path / "outside").exists()) == ([], False)
    assert (project.path / "README").read_text() == "new\n"


def test_the_target_is_updated_in_a_linked_worktree(project, tmp_path):
    linked = tmp_path / "linked"
    project.git("switch", "--quiet", "--create", "other")
    project.git("worktree", "add", "--quiet", str(linked), "main")

    assert Update(project, "echo one > a").run()

    assert sorted(os.listdir(linked)) == [".git", "README", "a", "user"]
    assert project.git("-C", str(linked), "status", "--porcelain") == ""
    assert not (project.path / "a").exists()


def test_the_post_merge_hook_sees_what_has_landed(project):
    hook = (
        '#!/bin/sh\necho "$1" $(git diff --name-only ORIG_HEAD HEAD) > .git/seen; git update-index --refresh'
    )
    project.write(".git/hooks/post-merge", hook, executable=True)

    assert Update(project, "echo one > a").run()

    assert (project.path / ".git/seen").read_text() == "0 a\n"


def test_a_killed_filter_leaves_the_checkout_alone(project):
    update = Update(project, "echo new | tee README z")
    (project.path / ".git/info/attributes").write_text("z filter=kill\n")
    project.git("config", "filter.kill.smudge", "kill -9 0")

    with pytest.raises(GitKilled):
        update.run()

    assert (is_clean(project), update.incomplete()) == (True, "")


@pytest.fixture
def update(project):
    """An update that appends to two files, adds one and deletes one."""
    for name in ("a", "gone", "z"):
        project.commit(name, "one\ntwo")
    return Update(project, "echo three | tee -a a z; mkdir m; echo new > m/new; rm gone")


@pytest.mark.parametrize(
    "step",
    [
        (CheckoutFiles, "place", 2),
        (CheckoutFiles, "place", 4),
        (CheckoutFiles, "install_index"),
        (TargetBranch, "_move_branch"),
    ],
)
def test_an_interrupted_update_is_reported_and_undone(project, update, step):
    with killed_at(project, *step), pytest.raises(Killed):
        update.run()
    assert "is incomplete" in update.incomplete()
    assert project.status()

    update.recover()

    assert (is_clean(project), update.incomplete()) == (True, "")
    assert not (project.path / "m").exists()
    assert update.run()


@pytest.mark.parametrize("step", [(CheckoutFiles, "place", 3), (UncommittedFiles, "_save")])
def test_an_interrupted_update_without_a_commit_is_undone(project, update, step):
    update.without_commit()
    index = (project.path / ".git/index").read_bytes()
    with killed_at(project, *step), pytest.raises(Killed):
        update.run()
    assert project.status()

    update.recover()

    assert (is_clean(project), update.incomplete()) == (True, "")
    assert update.run()
    assert project.status() == ["M a", "D gone", "M z", "?? m/"]
    assert (project.path / ".git/index").read_bytes() == index


def test_an_update_without_a_commit_has_finished_once_it_can_be_undone(project, update):
    update.without_commit()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(checkout_recovery, "undo_unless_finished", lambda *_: None)
        update.run()

    update.recover()

    assert project.status() == ["M a", "D gone", "M z", "?? m/"]
    shell(project, update.target.undo_command(update.after))
    assert is_clean(project)


def test_an_update_without_a_commit_does_not_pass_one_that_it_has_not_seen(project, update):
    update.without_commit()
    rival = project.git("commit-tree", "-p", "main", "-m", "Rival", "main^{tree}")
    update.target.clone.import_commit(rival)
    assert update.run()

    assert not update.target.fast_forward(update.before, rival)


def test_a_submodule_does_not_change_without_a_commit(project, reshaping):
    reshaping.without_commit()

    assert "submodule, to-submodule cannot change without a commit" in reshaping.obstacle()
    assert is_clean(project)


def test_an_update_is_undone_after_the_user_has_committed(project, update):
    with killed_at(project, CheckoutFiles, "install_index"), pytest.raises(Killed):
        update.run()
    shell(project, "rm .git/*.lock; git clean -qfdx --exclude user --exclude m")
    project.commit("mine", "text")

    update.recover()

    assert (is_clean(project), update.incomplete()) == (True, "")


def test_a_file_that_matches_neither_version_is_kept(project, update):
    """The user's edit is a prefix of the new content, as a partly written file would be."""
    with killed_at(project, CheckoutFiles, "install_index"), pytest.raises(Killed):
        update.run()
    project.write("a", "one")
    finish(project, {"next": {"next": "text"}})

    land(project)

    assert update.incomplete() in problem(project, "next")
    assert "except a, which matches neither version" in update.incomplete()
    assert "commit or" not in update.incomplete()
    assert (project.status(), (project.path / "a").read_text()) == (["M a"], "one\n")

    (question,) = blockers.open_questions(project.store, QUEUE)
    project.store.answer(question.question_id, "Keep it.")
    land(project)

    assert outcome(project, "next")["landed"]
    assert (project.status(), update.incomplete()) == (["M a"], "")


def test_the_journal_stays_until_the_update_is_undone(project, update):
    with killed_at(project, TargetBranch, "_move_branch"), pytest.raises(Killed):
        update.run()
    (project.path / ".git/info/attributes").write_text("z filter=offline\n")
    for setting, value in (("clean", "cat"), ("smudge", "false"), ("required", "true")):
        project.git("config", f"filter.offline.{setting}", value)

    assert "could not undo it yet" in update.obstacle()
    assert "could not undo it yet" in update.incomplete()

    project.git("config", "filter.offline.smudge", "cat")
    update.recover()
    assert (is_clean(project), update.incomplete()) == (True, "")


def test_a_copy_of_the_repository_recovers_only_itself(project, update, tmp_path):
    with killed_at(project, CheckoutFiles, "install_index"), pytest.raises(Killed):
        update.run()
    copy = shutil.copytree(project.path, tmp_path / "copy", symlinks=True)

    checkout_recovery.recover(Repository(copy, real_runtime()).checkout, real_runtime())

    assert [(root / "a").read_text().count("three") for root in (copy, project.path)] == [0, 1]


def test_the_journal_of_version_0_8_is_read(project, update):
    """That version let git write in place, so a file could be cut short."""
    project.git("fetch", "--quiet", str(project.path.with_name("work")), update.after)
    move = {"branch": "main", "folder": str(project.path), "before": update.before, "after": update.after}
    update.checkout.control_path("landing.move").write_text(json.dumps(move))
    shell(project, "echo three >> a; printf on > z; touch .git/index.lock")

    assert "except z, which matches neither" in update.obstacle()
    shell(project, "git checkout z")

    assert update.run()
