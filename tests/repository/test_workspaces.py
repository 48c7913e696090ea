"""Worktrees are prepared with setup, ignored files, caches and ports, and are isolated from the checkout."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.repository import blockers
from tessera.repository.config import Workspace
from tessera.repository.git import worktrees
from tessera.repository.git.worktree import Worktree
from tessera.repository.processes import launcher, strays
from tessera.repository.processes.launcher import OUTPUT_BYTES_MAX
from tessera.repository.workspace.workspaces import SetupFailed
from tessera.wake.processes import started
from tessera.worker import Stopped
from tests.repository.worktree_factory import DAEMON, WorktreeFactory
from tests.support.team.project import Project
from tests.support.waiting import until

pytestmark = pytest.mark.costly


@pytest.fixture
def trees(project: Project, monkeypatch: pytest.MonkeyPatch) -> Iterator[WorktreeFactory]:
    trees = WorktreeFactory(project)
    monkeypatch.setenv("LOG", str(trees.log))
    yield trees
    trees.configure()
    for worktree in trees.repository.worktrees.all():
        trees.workspaces.release(worktree)


def is_running(pid: str) -> bool:
    return started(int(pid)) is not None


def files_in(directory: Path) -> set[str]:
    return {
        str(Path(parent, name).relative_to(directory))
        for parent, _, names in os.walk(directory)
        for name in names
    }


def ports_of(trees: WorktreeFactory, worktree: Worktree) -> list[int]:
    env = trees.workspaces.launcher(worktree).environment()
    return [int(env[f"TESSERA_PORT_{index}"]) for index in range(int(env["TESSERA_PORT_COUNT"]))]


def test_setup_runs_once_and_nothing_that_it_or_teardown_generates_is_committed(
    trees: WorktreeFactory,
) -> None:
    trees.project.commit("lock", "old")
    trees.configure(
        setup='echo "setup $NAME" >> "$LOG"; mkdir -p deps; touch deps/lib "a [b]*"; echo new > lock',
        teardown='echo "teardown $NAME $SECRET" >> "$LOG"; touch dump',
        env={"NAME": "db-${TESSERA_TASK_ID}"},
    )
    worktree = trees.prepared(TESSERA_TASK_ID="t1", SECRET="hunter2")
    trees.workspaces.prepare(worktree)
    assert trees.logged() == ["setup db-t1"]
    assert not worktree.has_changes()
    assert not any(b"hunter2" in file.read_bytes() for file in worktree.git_dir.rglob("*") if file.is_file())
    trees.run(worktree, "test -f deps/lib && touch work")
    trees.workspaces.release(worktree)
    assert trees.remove(worktree) == ["work"]
    assert trees.logged() == ["setup db-t1", "teardown db-t1 "]


@pytest.mark.parametrize(
    ("setup", "copied"),
    [
        (": python3 -m venv .venv", "node_modules"),
        (": pnpm install", ".venv"),
        (": npm run a", ".venv node_modules"),
    ],
)
def test_what_setup_installs_is_not_copied(trees: WorktreeFactory, setup: str, copied: str) -> None:
    """An installer takes a copy for complete, although its programs point into the checkout."""
    trees.project.commit(".gitignore", ".venv\nnode_modules")
    for name in (".venv", "node_modules"):
        trees.project.write(f"{name}/tool", "")
    trees.project.commit(".worktreeinclude", ".venv/\nnode_modules/")
    trees.project.write("web/node_modules/tool", "")
    trees.configure(setup=setup, copy=("/web/node_modules/",))
    path = trees.prepared().path
    assert sorted(file.parent.name for file in path.glob("*/tool")) == copied.split()
    assert (path / "web/node_modules/tool").exists()


def test_repeating_setup_keeps_uncommitted_work(trees: WorktreeFactory) -> None:
    trees.project.commit("lock", "old")
    trees.configure(setup="echo new > lock")
    worktree = trees.prepared()
    trees.run(worktree, "echo edit >> README; mkdir new; touch new/work top")
    trees.configure(setup='echo setup >> "$LOG"; touch new/generated topmost')
    trees.workspaces.prepare(worktree)
    trees.workspaces.prepare(worktree, again=True)
    assert trees.logged() == ["setup", "setup"]
    assert trees.remove(worktree) == ["README", "new/work", "top"]


@pytest.mark.parametrize(
    ("command", "timeout", "message"),
    [
        (
            "seq 9000; echo no network >&2; exit 4",
            60,
            r"(?s)`touch.*` failed with exit code 4:.*9000\nno network$",
        ),
        ("sleep 600", 0.2, r"did not finish within 0.2 s \(\[workspace\] timeout_seconds\)"),
        ("kill -9 $$", 60, "was killed by signal 9 and printed nothing"),
    ],
)
def test_a_failed_setup_is_explained_and_retried(
    trees: WorktreeFactory, command: str, timeout: float, message: str
) -> None:
    trees.configure(setup=f"touch partial; {command}", timeout_seconds=timeout)
    worktree = trees.add()
    for _ in range(2):
        with pytest.raises(SetupFailed, match=message) as failure:
            trees.workspaces.prepare(worktree)
        assert len(str(failure.value)) < 2_000
    assert trees.remove(worktree) == []


def test_a_long_stack_does_not_hide_why_setup_failed(trees: WorktreeFactory) -> None:
    trees.project.commit("log", "Error: Bad response\n" + "    at emit (yarn.cjs:141:8957)\n" * 100)
    trees.configure(setup="cat log; false")
    with pytest.raises(SetupFailed, match="Bad response"):
        trees.prepared()


def test_an_interrupted_setup_runs_again_and_is_never_committed(trees: WorktreeFactory) -> None:
    trees.configure(
        setup='touch partial$$; echo setup >> "$LOG"; test -f "$LOG.ok" || kill -9 $PPID',
        teardown='echo teardown >> "$LOG"',
    )
    resumed = trees.add("a")
    abandoned = trees.add("b")
    for worktree in (resumed, abandoned):
        assert trees.prepare_in_another_process(worktree) == -signal.SIGKILL
    trees.log.with_suffix(".ok").touch()
    trees.workspaces.prepare(resumed)
    assert trees.logged() == ["setup", "setup", "teardown", "setup"]
    trees.repository.worktrees.save(abandoned, "Leftovers")
    assert trees.remove(resumed) == trees.remove(abandoned) == []
    assert trees.logged()[4:] == ["teardown", "teardown"]


def test_stopping_ends_setup(trees: WorktreeFactory) -> None:
    trees.configure(setup='touch partial; echo $$ >> "$LOG"; exec sleep 600')
    worktree = trees.add()
    with pytest.raises(Stopped):
        trees.workspaces.prepare(worktree, should_stop=lambda: bool(trees.logged()))
    assert not is_running(trees.logged()[0])
    assert not worktree.has_changes()


def test_servers_run_until_teardown_and_other_processes_do_not(trees: WorktreeFactory) -> None:
    # Some servers overwrite their environment, as `env -i` does here.
    trees.configure(
        setup=f'{DAEMON} > "$LOG"; env -i sleep 600 & echo $! >> "$LOG"',
        teardown='kill -0 $(cat "$LOG") && echo servers were up; exit 5',
    )
    worktree = trees.prepared()
    launcher = trees.workspaces.launcher(worktree)
    servers = trees.logged()
    with launcher.start(["sleep", "600"]) as agent:
        left_by_hook = trees.run(worktree, f"{DAEMON}; sleep 600 & echo $!").split()
        until(lambda: not any(map(is_running, left_by_hook)))
        assert not agent.has_exited()
        launcher.end_processes()
        assert agent.exit_code() == -signal.SIGTERM
    trees.workspaces.prepare(worktree)
    assert trees.logged() == servers
    assert all(map(is_running, servers))
    trees.workspaces.release(worktree)
    assert not any(map(is_running, servers))
    (warning,) = trees.warnings
    assert warning.endswith("failed with exit code 5:\nservers were up")


def test_setup_runs_again_when_its_servers_have_stopped(trees: WorktreeFactory) -> None:
    trees.configure(setup=f'{DAEMON} > "$LOG"; sleep 600 & echo $! >> "$LOG"')
    worktree = trees.add()
    assert trees.prepare_in_another_process(worktree) == 0
    (daemon, background) = trees.logged()
    block = ports_of(trees, worktree)
    until(lambda: not is_running(background))
    assert strays.end_of_dead_owners(trees.repository.clone.state, real_runtime()) == 1
    assert not is_running(daemon)
    trees.workspaces.prepare(worktree)
    daemon, background = trees.logged()
    assert strays.end_of_dead_owners(trees.repository.clone.state, real_runtime()) == 0
    os.kill(int(daemon), signal.SIGKILL)
    until(lambda: not is_running(daemon))
    trees.workspaces.prepare(worktree)
    assert not is_running(background)
    assert all(map(is_running, trees.logged()))
    assert ports_of(trees, worktree) == block


def test_a_deleted_worktree_is_torn_down_and_deletes_nothing_on_its_branch(trees: WorktreeFactory) -> None:
    trees.configure(teardown='echo teardown >> "$LOG"')
    worktree = trees.prepared()
    shutil.rmtree(worktree.path)
    trees.workspaces.release(worktree)
    assert trees.logged() == ["teardown"]
    assert trees.remove(worktree) == []


def test_run_reports_the_end_of_the_output_and_programs_that_cannot_start(trees: WorktreeFactory) -> None:
    launcher = trees.workspaces.launcher(trees.add())
    result = launcher.run(r"seq 100000; printf '\033[31mred\377' >&2; exit 2", timeout=500, log=trees.log)
    assert (result.code, result.timed_out) == (2, False)
    assert result.output.endswith("100000\nred\ufffd")
    assert len(result.output) <= OUTPUT_BYTES_MAX < trees.log.stat().st_size
    assert launcher.run(["./missing"], timeout=500).code == 127
    assert launcher.run(["./README"], timeout=500).code == 126


def test_env_is_expanded_and_git_cannot_reach_another_repository(
    trees: WorktreeFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    trees.project.commit("bin/tool", '#!/bin/sh\necho "$URL $PRICE $MODE"', executable=True)
    trees.configure(
        env={
            "PATH": "${TESSERA_WORKTREE}/bin:$PATH",
            "PORT": "${TESSERA_PORT_1}",
            "URL": "db:$PORT/${UNSET}${UNSET:-test}",
            "PRICE": "$$HOME$5",
            "MODE": "workspace",
        }
    )
    worktree = trees.prepared()
    monkeypatch.setenv("GIT_DIR", str(trees.project.path / ".git"))
    result = trees.workspaces.launcher(worktree).run(["tool"], env={"MODE": "extra"}, timeout=500)
    assert result.output == f"db:{ports_of(trees, worktree)[1]}/test $HOME$5 extra"
    assert trees.run(worktree, "git rev-parse --absolute-git-dir") == str(worktree.agent.path)
    trees.run(worktree, "git init -q ../.. && rm .git && ! git rev-parse")


def test_only_selected_ignored_files_are_copied(
    trees: WorktreeFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    project = trees.project
    project.commit(".gitignore", ".env*\nnode_modules/\n/certs\n.idea/\n*.key\n*.db*")
    project.write(
        ".worktreeinclude", "# secrets\r\n.env*\r\n!.env.production\r\nnotes.txt\r\n**/.idea/run.xml"
    )
    wanted = {".env", "app/.env", ":é [x]/.env", "certs/a/b.pem", "app/.idea/run.xml"}
    unwanted = {".env.production", "notes.txt", "node_modules/x/.env", "app/.idea/other.xml", "other.key"}
    for name in wanted | unwanted | {"certs/.git/config", "tessera.db", "mine.db", "mine.db-wal"}:
        project.write(name, name)
    (project.path / ".env").chmod(0o600)
    trees.repository.checkout.control_path("web.key").write_text("key")
    trees.configure(copy=("certs/", "*.db*", ".tessera"))
    listed: list[object] = []
    listdir = os.listdir
    monkeypatch.setattr(os, "listdir", lambda path: listed.append(str(path)) or listdir(path))
    monkeypatch.setenv("TESSERA_STORE", str(project.path / "mine.db"))
    with tessera.open(str(project.path / "opened.db")):
        worktree = trees.prepared()
    for file in project.path.glob("opened.db*"):
        file.unlink()
    assert files_in(worktree.path) - set(worktree.git.fields("ls-files", "-z")) == wanted | {".git"}
    assert f"{project.path}/certs" in listed
    assert f"{project.path}/node_modules" not in listed
    assert (worktree.path / ".env").stat().st_mode & 0o777 == 0o600

    trees.run(worktree, "echo changed | tee .env > app/.env; rm .gitignore")
    assert (project.path / ".env").read_text() == ".env\n"
    os.utime(project.write("app/.env", "fixed"), (2**32, 2**32))
    trees.workspaces.prepare(worktree, again=True)
    assert trees.run(worktree, "cat .env app/.env") == "changed\nfixed"
    assert trees.remove(worktree) == [".gitignore"]


def test_links_never_lead_into_the_checkout_or_out_of_the_worktree(
    trees: WorktreeFactory, tmp_path: Path
) -> None:
    project = trees.project
    outside = tmp_path / "outside"
    outside.mkdir()
    project.commit("packages/lib/index", "lib")
    project.commit(".gitignore", ".env*\nmodules/\nconfig/")
    for name in (".env", ".env.local", "config/deep/secret", "modules/own"):
        project.write(name, name)
    (project.path / "modules/lib").symlink_to(project.path / "packages/lib")
    (project.path / "modules/env").symlink_to("../.env.local")
    (project.path / "modules/sh").symlink_to("/bin/sh")
    trees.configure(copy=("/.env", "config", "modules"), caches={"build": "config/cache"})
    worktree = trees.add()
    trees.run(worktree, f"ln -s {outside} config; ln -s {outside}/env .env; git add -f config .env")
    trees.workspaces.prepare(worktree)
    assert list(outside.iterdir()) == []
    assert (worktree.path / "modules/lib").resolve() == worktree.path / "packages/lib"
    assert not (worktree.path / "modules/env").is_symlink()
    assert (worktree.path / "modules/env").read_text() == ".env.local\n"
    assert (worktree.path / "modules/sh").resolve() == Path("/bin/sh").resolve()


def test_caches_outlive_worktrees(trees: WorktreeFactory) -> None:
    trees.project.commit(".gitignore", "target/")
    trees.configure(
        caches={"cargo": "rust/target", "go-build": ""}, env={"GOCACHE": "${TESSERA_CACHE_GO_BUILD}"}
    )
    first = trees.prepared("a")
    trees.run(first, 'echo 1 > rust/target/x; echo 2 > "$GOCACHE/x"')
    assert trees.remove(first) == []
    second = trees.prepared("b")
    trees.run(second, "git clean -ffdx")
    trees.workspaces.prepare(second, again=True)
    assert trees.run(second, 'cat rust/target/x "$TESSERA_CACHE_CARGO/x" "$GOCACHE/x"').split() == [
        "1",
        "1",
        "2",
    ]


def test_ports_are_exclusive_across_repositories_and_are_reused(
    trees: WorktreeFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    project = Project(tmp_path / "other")
    project.store.close()
    other = WorktreeFactory(project)
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        server.listen()
        busy = server.getsockname()[1]
        monkeypatch.setattr(launcher, "_usable_ports", lambda: range(busy, busy + 10))
        with pytest.raises(SetupFailed, match="no block of 10 ports"):
            trees.prepared("busy")
    monkeypatch.setattr(launcher, "_usable_ports", lambda: range(20_000, 20_040))
    monkeypatch.setattr(launcher, "_is_free", lambda _: True)
    leases = [(owner, owner.add(name)) for owner in (trees, other) for name in "ab"]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda lease: lease[0].workspaces.prepare(lease[1]), leases))
    blocks = [ports_of(*lease) for lease in leases]
    assert sorted(port for block in blocks for port in block) == list(range(20_000, 20_040))
    with pytest.raises(SetupFailed, match="lower `ports`"):
        trees.prepared("full")
    trees.workspaces.release(leases[0][1])
    assert ports_of(trees, trees.prepared("after-release")) == blocks[0]
    shutil.rmtree(other.repository.clone.state)
    assert ports_of(trees, trees.prepared("after-crash")) in blocks[2:]


def python_environment(prefix: Path, source: Path) -> Path:
    """Create a directory that looks like a virtual environment with an editable install. Return its `bin`."""
    packages = prefix / "lib/python3.12/site-packages"
    packages.mkdir(parents=True)
    (packages / "project.pth").write_text(f"{source}\n")
    (prefix / "bin").mkdir()
    for name in ("python3", "own-tool"):
        (prefix / "bin" / name).write_text("#!/bin/sh\necho from the user\n")
        (prefix / "bin" / name).chmod(0o755)
    return prefix / "bin"


@pytest.mark.parametrize("location", ["project/.venv", "virtualenvs/project"])
def test_setup_hides_the_users_python_environment(
    trees: WorktreeFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, location: str
) -> None:
    programs = python_environment(tmp_path / location, trees.project.path / "src")
    monkeypatch.setenv("VIRTUAL_ENV", str(programs.parent))
    monkeypatch.setenv("PATH", f"{programs}:{trees.project.path}/scripts:{os.environ['PATH']}")
    monkeypatch.setenv("NODE_PATH", str(trees.project.path / "node_modules"))
    worktree = trees.prepared()
    expected = ["from the user", str(programs.parent), str(worktree.path / "src")]
    assert (
        trees.run(worktree, 'own-tool; echo "$VIRTUAL_ENV"; echo "${PYTHONPATH%%:*}"').splitlines()
        == expected
    )

    trees.configure(setup="! command -v own-tool")
    trees.workspaces.prepare(worktree)
    launcher = trees.workspaces.launcher(worktree)
    env = launcher.environment()
    assert "VIRTUAL_ENV" not in env
    assert str(trees.project.path) not in env["PATH"]
    assert str(worktree.path / "scripts") in env["PATH"].split(":")
    assert env["NODE_PATH"] == str(worktree.path / "node_modules")
    assert launcher.run(["own-tool"], timeout=500).ok  # as for an agent program that is installed there


@pytest.mark.parametrize(
    "settings",
    [
        {"env": {"A=B": "x"}},
        {"env": {"TESSERA_WORKTREE": "x"}},
        {"caches": {"../up": ""}},
        *({"caches": {"a": path}} for path in ("/abs", "~/.cache", "a/../..", ".", ".git")),
    ],
)
def test_invalid_settings_are_refused(settings: dict[str, object]) -> None:
    with pytest.raises(msgspec.ValidationError, match=r"env|cache"):
        msgspec.convert(settings, Workspace)


def test_up_prepares_the_worktrees_of_agents_and_of_the_check(project: Project, tmp_path: Path) -> None:
    """Teardown follows each setup, also after a cancellation. A broken setup fails no task."""
    log = tmp_path / "log"
    outage = tmp_path / "outage"
    project.commit(".gitignore", ".env")
    project.write(".env", "secret")
    project.write(".worktreeinclude", ".env")
    is_prepared = (
        'grep -q secret .env && test "$(cat deps/port)" = "${TESSERA_PORT_0:?}" && kill -0 "$(cat deps/pid)"'
    )
    project.write_config(
        {"command": f'{is_prepared} && touch "$WHO" && if test "$WHO" = slow; then sleep 600; fi'},
        workspace={
            "setup": f'echo "setup $WHO" >> {log}; ! cat {outage} 2> /dev/null || exit 1; mkdir deps;'
            ' echo "$TESSERA_PORT_0" > deps/port; sleep 600 & echo $! > deps/pid',
            "teardown": f'echo "teardown $WHO" >> {log}; touch dump',
            "env": {"WHO": "${TESSERA_TASK_ID:-check}"},
        },
        landing={"check": f'{is_prepared} && echo "passed $WHO" >> {log}'},
    )
    project.task("slow")
    with project.start("up") as workers:
        until(lambda: project.worktrees() and (project.worktree_path("slow+1") / "slow").exists())
        outage.write_text("the registry is down")
        project.store.cancel("slow", "No longer needed.")
        project.task("late")
        until(lambda: blockers.open_questions(project.store, "fixes"))
        assert "the registry is down" in blockers.open_questions(project.store, "fixes")[0].question
        outage.unlink()
        until(lambda: project.store.counts().queues["fixes"].done)
        workers.terminate()
        workers.communicate()
    assert project.store.task("late").failures == 0
    assert blockers.open_questions(project.store, "fixes") == []
    assert project.files() == [".gitignore", "README", "late"]
    assert project.files("tessera/slow/1") == [".gitignore", "README", "slow"]
    assert (project.worktrees(), project.running()) == ([], [])
    lines = log.read_text().splitlines()
    assert lines.count("passed check") == 2  # before the agents start, and for the landing
    for name in ("slow", "late", "check"):
        assert lines.count(f"setup {name}") == lines.count(f"teardown {name}") > 0


def test_a_removal_does_not_wait_until_the_files_are_deleted(
    trees: WorktreeFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    worktree = trees.prepared()
    trees.run(worktree, "touch work")
    may_delete = threading.Event()
    delete = worktrees.remove_tree

    def slowly(path: Path) -> None:
        assert not any(path.rglob("work")) or may_delete.wait(300)
        delete(path)

    monkeypatch.setattr(worktrees, "remove_tree", slowly)

    assert trees.remove(worktree) == ["work"]
    assert list(worktree.area.glob("trash.*/files/work"))
    may_delete.set()
    until(lambda: not list(worktree.area.glob("trash.*")))
