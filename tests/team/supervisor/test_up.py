"""`tessera up` and `tessera down`: from a task list to landed branches, and back to a clean repository."""

from __future__ import annotations

import os
import plistlib
import shlex
import signal
import socket
import subprocess
from configparser import ConfigParser
from itertools import takewhile
from pathlib import Path
from urllib.request import urlopen

import httpx
import psutil
import pytest

import tessera
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS
from tessera.core.runtime import real_runtime
from tessera.core.system.child_process import SupervisedProcess
from tessera.landing.lifecycle import other_clones
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.repository import Repository
from tessera.repository.workspace.workspaces import Workspaces
from tessera.server import lifecycle
from tessera.team.supervisor import cleanup, services, specs
from tessera.testing import World
from tests.server.pages.ui_client import Page
from tests.support.team.cli_runner import InProcess, advice_in
from tests.support.team.project import AGENT, Project
from tests.support.waiting import until

pytestmark = pytest.mark.costly


def has_written(project: Project, worktree: str, name: str) -> bool:
    return worktree in project.worktrees() and (project.worktree_path(worktree) / name).exists()


def test_up_continues_after_a_kill(project: Project, cli: InProcess) -> None:
    """Conversations resume, every branch lands once, and nothing of the killed team is left."""
    project.write_config(
        {"program": AGENT, "count": 2, "queue": "tasks"}, landing={"check": "test -e README"}
    )
    project.write("tasks.txt", "- [ ] > write a.txt one\n- [x] > write done.txt before")
    with project.start("up", "tasks.txt") as first:
        until(lambda: "tasks" in project.store.counts().queues)
        project.task("long", "write b.txt two", "leave 600", "think", "write c.txt three", queue="tasks")
        until((project.path / "a.txt").exists)
        until(lambda: project.files() == ["README", "a.txt"])
        until(lambda: has_written(project, "long+1", "b.txt"))
        until(Path(project.env["SCRIPTED_SESSIONS"], "thinking").exists)
        assert "are already running" in cli.run("up", code=1)
        first.kill()
    until(lambda: len(project.running()) <= 1)  # only the process that the agent left behind

    assert "`tessera up` was killed" in cli.run("top")
    output = cli.run("up", "tasks.txt", "--drain")
    assert "started: Do long (resumed)" in output
    assert "tasks: 2 landed; $" in output
    assert project.files() == ["README", "a.txt", "b.txt", "c.txt"]
    merges = project.git("log", "--merges", "--format=%s", "main").splitlines()
    assert len(merges) == len(set(merges)) == 2
    assert project.store.task("long").failures == 0
    assert (project.running(), project.worktrees()) == ([], [])

    with project.start("up") as again:
        project.task("last", "write d.txt four", "think", queue="tasks")
        until(lambda: project.store.task("last").state == "leased")
        with urlopen(f"{again.stdout.readline().strip()}/board") as page:
            assert page.status == 200
        assert "the agents have stopped" in cli.run("down")
        assert again.wait() == 0
        printed = again.stdout.read() + again.stderr.read()
        assert "GET /board" not in printed
        assert "sign-in#" not in printed  # a pipe may be a log
    assert project.store.task("last").state == "ready"
    assert "no agents were running" in cli.run("down")


@pytest.mark.usefixtures("default_signals")
def test_a_closed_terminal(project: Project) -> None:
    """A terminal gets a link that leads to the board, and no file has the link's token.

    Another program takes the default port during the preflight. After a hangup nothing can be printed. The
    running task is still released, and all processes stop.
    """
    go = project.path.with_name("go")
    project.write_config(landing={"check": f"until test -e {go}; do sleep 0.05; done"})
    project.task("long", "write a.txt one", "think")
    screen, terminal = os.openpty()
    other = socket.socket()
    other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    other.bind(("127.0.0.1", 0))
    project.env["TESSERA_PORT"] = str(other.getsockname()[1])
    with other, project.start("up", stdout=terminal) as workers:
        os.close(terminal)
        assert any(line.startswith("preflight: running") for line in workers.stderr)
        other.listen()
        go.touch()
        with open(screen) as lines:
            assert "Open the web UI with this link" in lines.readline()  # no bare URL precedes it
            address, _, token = lines.readline().strip().partition("#")
            until(lambda: has_written(project, "long+1", "a.txt"))
        with httpx.Client(follow_redirects=True, timeout=None, verify=False) as browser:
            form = Page(browser.get(address).text).form("/sign-in")
            assert browser.post(address, data={**form, "key": token}).url.path == "/admin/team"
        before_start = takewhile(lambda line: not line.startswith("started:"), workers.stderr)
        assert "the key for the web UI" not in "".join(before_start)
        workers.stderr.close()
        workers.send_signal(signal.SIGHUP)
        workers.wait()
    task = project.store.task("long")
    assert (task.state, task.failures, project.running()) == ("ready", 0, [])
    files = filter(Path.is_file, project.path.parent.rglob("*"))
    assert [file for file in files if token.encode() in file.read_bytes()] == []


@pytest.mark.usefixtures("new_interpreters")
def test_down_finish(project: Project) -> None:
    """The running task finishes and lands, and no other starts.

    The agent is a plain command on two queues, and the repository has a module that could shadow a
    dependency. `[workspace] env` reaches the agent without appearing on any command line.
    """
    project.commit("click.py", "raise SystemExit('the wrong click')")
    command = "cat > prompt.txt; until test -e $SCRIPTED_SESSIONS/go; do sleep 0.05; done; echo $GREETING"
    (project.path / "swarm.toml").write_text(
        f'[[agents]]\ncommand = "{command}"\nqueues = ["tasks", "fixes"]\nprompt = "--Be brief."\n'
        '[workspace.env]\nGREETING = "Wrote it."\n[landing]\ncheck = "true"\n[sandbox]\nenabled = false',
        encoding="utf-8-sig",
    )
    project.task("first", "the first one")
    project.task("second")
    with project.start("up") as workers:
        until(lambda: project.store.task("first").state == "leased")

        def command_lines() -> list[str]:
            found = (process.info for process in psutil.process_iter(["ppid", "cmdline"]))
            return [" ".join(each["cmdline"] or ()) for each in found if each["ppid"] == workers.pid]

        def roles() -> list[str]:
            return sorted(line.split()[-1] for line in command_lines() if "worker_process" in line)

        until(lambda: roles() == ["land", "work"])
        assert not any("Wrote it." in line for line in command_lines())
        with project.start("down", "--finish") as down:
            assert any("no new tasks will start" in line for line in workers.stderr)
            Path(project.env["SCRIPTED_SESSIONS"], "go").touch()
            assert (down.wait(), workers.wait()) == (0, 0)
        assert "fixes: 1 landed, 1 to do" in workers.stderr.read()
    assert project.outputs("first")[0]["answer"] == "Wrote it."
    prompt = project.git("show", "main:prompt.txt")
    assert prompt.startswith("--Be brief.\n\n# Your task: Do first\n\n> the first")
    assert project.store.task("second").attempts == 0


def test_down_finish_does_not_wait_for_a_person(project: Project, cli: InProcess) -> None:
    """A branch that the user's uncommitted change blocks is listed instead."""
    project.write_config({"command": "date > README"})
    project.write("README", "Mine.")
    project.task("a")
    with project.start("up"):
        until(lambda: project.store.questions(open=True).questions)
        assert "tessera/a/1" in cli.run("down", "--finish")


def test_restart_backoff() -> None:
    """The delay grows while a process keeps exiting."""
    world = World()
    messages = []
    process = SupervisedProcess("one", ["true"], os.environ, world.runtime())
    for delay in (1, 2, 4):
        process.start_if_due()
        until(lambda: process.has_exited(messages.append))
        assert messages[-1].endswith(f"restarting it in {delay} s")
        world.pass_seconds(delay - 1)
        process.start_if_due()
        assert not process.is_running
        world.pass_seconds(1)


def test_only_one_of_two_starting_services_gets_a_port() -> None:
    """The first holds the port before it has opened its store, and the second takes another."""
    with lifecycle._listener_or_free("127.0.0.1", 0) as first:
        port = first.getsockname()[1]
        with lifecycle._listener_or_free("127.0.0.1", port) as second:
            assert second.getsockname()[1] != port


def test_from_a_subdirectory(project: Project, cli: InProcess) -> None:
    """The store is the repository's. A dead task sets the exit code, and a retry gets the last error."""
    command = "cat > $SCRIPTED_SESSIONS/prompt; git init -q app; git -C app commit -q --allow-empty -m One"
    project.write_config({"command": command, "queue": "tasks"})
    root, project.path = project.path, project.path / "src"
    project.path.mkdir()
    del project.env["TESSERA_STORE"]
    cli.run("queues", "define", "tasks", "--max-attempts", "2", "--backoff-base-seconds", "0")
    output = cli.run("up", "../README", "--drain", code=1)
    project.path = root
    assert "failed: A project. (will be retried" in output
    assert "started: A project. (retry 1)" in output
    assert "failed: A project. (no retries left): app is a git repository" in output
    assert "tasks: 1 failed" in output
    assert "the key for the web UI is in .tessera/key" in output  # a log gets no sign-in link
    assert list(root.rglob("tessera.db")) == [root / "tessera.db"]
    assert "app is a git repository" in Path(project.env["SCRIPTED_SESSIONS"], "prompt").read_text()
    cli.run("up", "README", "--drain", code=1)  # the list still has a failed task
    cli.run("up", "--drain")  # nothing has failed in this run


def test_git_clean_keeps_the_default_store(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """The store and its auxiliary files are in the git directory, behind a link that `up` restores."""
    clone = tmp_path / "clone"  # `git clean` would delete the user's files in the project itself
    project.commit("swarm.toml", '[[agents]]\ncommand = "true"\n[sandbox]\nenabled = false')
    project.git("clone", "--quiet", ".", str(clone))
    root, project.path = project.path, clone
    del project.env["TESSERA_STORE"]
    link = clone / "tessera.db"
    cli.run("up", "--drain")
    with tessera.open(link) as store:
        store.enqueue(queue="tasks", kind="task", brief={}, task_id="kept")
        store.cancel("kept", "Not needed")
        assert [path.name for path in clone.glob("tessera.db*")] == ["tessera.db"]
        assert (clone / ".git/tessera/tessera.db-wal").exists()
    cli.run("backup", str(tmp_path / "backup.db"))
    cli.run("restore", str(tmp_path / "backup.db"), "--force")
    assert [path.is_symlink() for path in clone.glob("tessera.db*")] == [True]
    assert project.status() == []

    subprocess.run(["git", "clean", "-fdxq"], cwd=clone, env=project.env, check=True)
    assert not link.exists()
    assert "cancelled" in cli.run("tasks", "show", "kept")
    output = cli.run("up", "--drain")
    assert "restored the link tessera.db" in output
    assert "kept" in cli.run("tasks", "list")
    assert link.is_symlink()
    cli.paste(advice_in(output)[0])
    assert "tasks: no tasks" in cli.run("up", "--drain")
    assert "kept" not in cli.run("tasks", "list")
    project.path = root


def test_up_against_a_service(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """A key for the team's queues is enough. No web UI is started, and no key is issued."""
    project.write_config({"command": "echo one > a.txt"})
    project.task("a")
    key = project.store.issue_key(
        name="agents", queues=["fixes", "fixes.landing"], effect_classes=["read"]
    ).key
    (tmp_path / "key").write_text(key)
    with project.start("serve", "--port", "0") as service:
        flags = ("--store", service.stdout.readline().strip(), "--key-file", str(tmp_path / "key"))
        assert "cannot find or create the queue" in cli.run("up", "--drain", *flags, code=1)
        project.store.define_queue("fixes.landing")
        output = cli.run("up", "--drain", *flags)
        assert advice_in(output) == [shlex.join(("tessera", "top", *flags))]
    assert "fixes: 1 landed" in output
    assert key not in output
    assert "web UI" not in output
    assert project.files() == ["README", "a.txt"]
    assert len(project.store.keys()) == 1


def test_another_clone_without_a_remote(project: Project, cli: InProcess) -> None:
    """A second team is refused while the first holds a lease. Its finished tasks give it away too."""
    project.write_config({"command": "true"})
    project.task("a")
    started_at = project.store.counts().as_of
    lease = project.store.claim("fixes", "claude-1@laptop:/srv/project")
    output = cli.run("up", "--drain", code=1)
    assert "another clone (laptop:/srv/project) is working on the same queues" in output
    assert 'Set push = "origin"' in output

    project.store.submit("a", lease.fencing_token, {}, "done")
    own = specs.lander_spec(config.read(project.path / "swarm.toml"), project.path).name
    for worker in (own, "started-by-hand"):
        project.task(worker[:7])
        project.store.claim("fixes", worker)
    assert other_clones.holding_leases(project.store, ["fixes"], project.path) == set()
    active = other_clones.active_since(project.store, ["fixes"], project.path, started_at)
    assert active == {"laptop:/srv/project"}


def test_the_key_is_renewed(project: Project, store: tessera.Tessera, world: World) -> None:
    """It is renewed a week before it expires, and after it is revoked. The previous key stays valid."""
    checkout = Checkout(project.path)
    file = project.path / ".tessera" / "key"
    keys = []
    for days in (0, 6, 2):
        world.pass_seconds(days * DAY_SECONDS)
        services.renew_key(store, checkout, world.runtime())
        keys.append(file.read_text())
    assert keys[0] == keys[1] != keys[2]
    assert [store.as_key(key).queues() for key in keys] == [[]] * 3
    assert file.stat().st_mode & 0o777 == 0o600
    assert not file.resolve().is_relative_to(project.path)

    file.resolve().with_suffix(".expires").rename(file.with_suffix(".expires"))
    file.resolve().replace(file)  # as an earlier release left them
    assert not services.renew_key(store, checkout, world.runtime())
    assert (file.is_symlink(), file.read_text()) == (True, keys[2])
    services.revoke_keys(store, checkout)
    assert services.renew_key(store, checkout, world.runtime())


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ("count = 2", "either `program` or `command`"),
        ('program = "claude"\ncommand = "true"', "either `program` or `command`"),
        ('command = "true"\nlive = true', "needs a `program`"),
        ('program = "claude"\nallow = ["git"]', "must start with a kind of action"),
        ('program = "claude"\n[landing]\nforce = true', "`force` needs a remote"),
        ('program = "claude"\n[budgets.other]\nusd = 1', "no agents work on a queue of that name"),
    ],
)
def test_invalid_settings(tmp_path: Path, lines: str, message: str) -> None:
    (tmp_path / "swarm.toml").write_text(f"[[agents]]\n{lines}\n")
    with pytest.raises(InvalidRequest, match=message):
        config.read(tmp_path / "swarm.toml")


def test_units(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """A unit reproduces the command's store, key file and state directory, and contains no secret."""
    project.write_config()
    (tmp_path / "key").write_text("the-key")
    project.env |= {
        "TESSERA_STORE": "postgresql://ann:the-password@127.0.0.1/tessera",
        "TESSERA_KEY_FILE": "../key",
        "TESSERA_KEY": "the-key",
        "TESSERA_D1_SECRET": "the-secret",
    }
    text, note, _ = cli.run("up", "--unit").partition("the database password is left out")
    assert note
    plist = cli.run("up", "--launchd").partition(note)[0]
    unit = ConfigParser(strict=False, interpolation=None)
    unit.read_string(text)
    service = unit["Service"]
    job = plistlib.loads(plist.encode())
    argv = shlex.split(service["ExecStart"])
    env = job["EnvironmentVariables"]
    assert (
        subprocess.check_output([*argv, "--unit"], cwd=service["WorkingDirectory"], env=env, text=True)
        == text
    )
    assert (job["ProgramArguments"], job["WorkingDirectory"]) == (argv, str(project.path))
    project.write("my tasks.md", "- [ ] Fix it")
    with_plan = cli.run("up", "my tasks.md", "--sequential", "--unit")
    assert f'"up" "{project.path}/my tasks.md" "--sequential"\n' in with_plan
    assert f"<string>{project.path}/my tasks.md</string>" in cli.run("up", "my tasks.md", "--launchd")
    assert env["TESSERA_STORE"] == "postgresql://ann@127.0.0.1/tessera"
    assert env["XDG_STATE_HOME"] == project.env["XDG_STATE_HOME"]
    assert Path(env["TESSERA_KEY_FILE"]).read_text() == "the-key"
    assert service["EnvironmentFile"] == "-%h/.config/tessera/agents-project.env"
    assert not any(secret in text + plist for secret in ("the-password", "the-key", "the-secret"))


def test_undo(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """Everything that `init` and `up` added is removed, except for the store and unmerged work."""

    def snapshot() -> list[object]:
        exclude = (project.path / ".git/info/exclude").read_text()
        return [exclude, project.git("for-each-ref"), sorted(os.listdir(project.path))]

    project.git("clone", "--quiet", "--bare", ".", str(tmp_path / "remote.git"))
    before = snapshot()
    del project.env["TESSERA_STORE"]
    cli.run("down")
    assert not Path(project.env["XDG_STATE_HOME"]).exists()
    workspace = {"setup": "true", "teardown": f"basename $PWD >> {tmp_path}/released"}
    project.write_config(workspace=workspace, landing={"push": str(tmp_path / "remote.git")})
    cli.run("up", "--drain")
    assert before != snapshot()
    repository = Repository(project.path, real_runtime())
    state = project.state
    worktree, _ = repository.worktrees.begin("half", 1, repository.local_target())
    Workspaces(repository, config.Workspace(**workspace), print).prepare(worktree)
    (worktree.path / "half.txt").write_text("Half of it\n")

    output = cli.run("down", "--undo")
    assert "tessera/half/1 (1 file changed, 1 insertion(+)). To see its changes: git diff " in output
    assert f"kept: the store {project.path}/tessera.db" in output
    assert "agents = [" in output
    assert (tmp_path / "released").read_text().split() == [project.path.name, "half+1"]
    assert not state.exists()
    assert project.git("show", "tessera/half/1:half.txt") == "Half of it"
    project.git("branch", "-D", "tessera/half/1")
    with tessera.open(project.path / "tessera.db") as store:
        (key,) = store.keys()
    assert key.revoked_at is not None
    (project.path / "tessera.db").unlink()
    assert snapshot() == before


def test_leftovers(project: Project) -> None:
    """An ended task's worktree is removed and its work is listed, even if the work was on no branch.

    The worktrees of waiting and unknown tasks stay. A branch name that is taken is skipped.
    """
    repository = Repository(project.path, real_runtime())
    main = repository.local_target()
    project.git("branch", "tessera/waits/1")
    for name in ("waits", "is:over"):
        project.task(name)
    project.store.cancel("is:over", "Not wanted.")
    created = {name: repository.worktrees.begin(name, 1, main)[0] for name in ("waits", "is:over", "unknown")}
    created["is:over"].git.run("checkout", "--detach")
    (created["is:over"].path / "a.txt").write_text("one\n")

    cleanup.remove_unused(project.store, repository, Workspaces(repository, config.Workspace(), print))
    cleanup.delete_merged(repository, main)
    saved, unknown, waits = cleanup.report_leftovers(repository.checkout, main)
    branch = saved.partition("...")[2]
    assert project.git("show", f"{branch}:a.txt") == "one"
    assert "unknown+1 (0.0 MB)" in unknown
    assert "On branch tessera/waits/2" in project.git(*shlex.split(advice_in(waits)[0])[1:])
    assert project.branches() == ["main", branch]


def test_tasks_start_in_list_order(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """A task left from an earlier list is reported. A committed `swarm.toml` survives `down --undo`."""
    steps = [f"Step {number}" for number in range(1, 5)]
    command = f'grep -m 1 -o "Step ." >> {tmp_path}/order'
    project.commit("swarm.toml", f"[[agents]]\ncommand = '{command}'\n[sandbox]\nenabled = false")
    project.store.define_queue("tasks")
    earlier = project.store.enqueue(
        queue="tasks", kind="task", brief={"do": "Step 0"}, task_id="do-" + "0" * 12
    )
    (tmp_path / "tasks.txt").write_text("\n".join(steps))

    output = cli.run("up", str(tmp_path / "tasks.txt"), "--drain")

    assert (tmp_path / "order").read_text().splitlines() == ["Step 0", *steps]
    assert "4 new, 0 already done, 0 skipped" in output
    assert output.count("not in this list") == 1
    assert f"Step 0. To cancel it: tessera tasks cancel {earlier}\n" in output
    assert "finished without changes: Step 4 (" in output
    assert "tasks: 5 finished without changes" in output
    assert "git rm swarm.toml" in cli.run("down", "--undo")
    assert project.status() == []


def test_mistakes_are_reported_before_anything_starts(project: Project, cli: InProcess) -> None:
    project.write_config({"command": "cluade -p"})
    assert "cluade is not installed" in cli.run("up", code=1)
    project.write_config({"program": "nonesuch"})
    assert "'nonesuch' is not installed" in cli.run("up", code=1)
    project.write_config({"program": AGENT, "fallback": [{"program": "nonesuch"}]})
    assert "'nonesuch' is not installed" in cli.run("up", code=1)
    (project.path / "tasks.txt").write_bytes("Café".encode("cp1252"))
    assert "tasks.txt: not UTF-8" in cli.run("up", "tasks.txt", code=1)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        project.write_config({"command": "cd src && make"}, port=taken.getsockname()[1])
        assert "is in use: change `port`" in cli.run("up", "--drain")


def test_agents_claim_only_their_effect_classes(project: Project, cli: InProcess) -> None:
    """A worker skips other classes. A list is refused if no agent would claim one of its tasks."""
    project.store.enqueue(queue="fixes", kind="code", brief={"do": "x"}, effect_class="write-repo")
    project.task("reads", "say Read it.")
    work = ("work", "fixes", "--worker", "w", "--agent", AGENT, "--effect", "read", "--once")
    assert "done: reads" in cli.run(*work)

    project.write_config({"program": "claude", "effect_classes": ["read"]})
    project.write("tasks.txt", "Read\nFix it effect=write-repo")
    output = cli.run("up", "tasks.txt", code=1)
    assert "no agent in swarm.toml takes tasks of the effect class 'write-repo': 'Fix it'" in output


def test_work_and_land_take_settings_from_a_file(project: Project, cli: InProcess) -> None:
    """`--config` supplies `[workspace]` and `[landing]`, and flags override them."""
    landing = {"check": "false", "strategy": "squash"}
    project.write_config(workspace={"env": {"WORD": "hello"}}, landing=landing)
    project.task("a")
    common = ("fixes", "--worker", "w", "--config", "swarm.toml", "--once")
    command = ("sh", "-c", "echo $WORD $TESSERA_MODEL > a.txt")
    assert "handed on: a (code" in cli.run(
        "work", *common, "--model", "small", "--land", "--worktree", "--", *command
    )
    assert "done: a (code" in cli.run("land", *common, "--check", 'test "$WORD" = hello')
    assert project.git("show", "main:a.txt") == "hello small"
    assert project.git("log", "--format=%s", "main").splitlines() == ["Do a", "Change README"]
    assert "name the remote with --push" in cli.run("land", *common, "--force", code=2)
