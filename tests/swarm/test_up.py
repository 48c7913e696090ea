"""`tessera init`, `up` and `down`: from a list of tasks to landed branches, whatever is killed meanwhile."""

from __future__ import annotations

import os
import plistlib
import shlex
import signal
import socket
import subprocess
from configparser import ConfigParser
from pathlib import Path

import pytest

import tessera
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS
from tessera.swarm import config as swarm_file
from tessera.swarm.config import command_for_tests
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.worktrees import Worktrees
from tessera.swarm.supervisor import pages_key
from tessera.swarm.supervisor.processes import Part
from tessera.swarm.task_lists import tasks_in
from tessera.testing import World
from tests.swarm.project import AGENT, Project
from tests.system.agents.waiting import until


def test_up_again_after_kills(project: Project) -> None:
    """The swarm is killed while agents work. After the next `up` their conversations go on, every branch
    lands once, and nothing of the first swarm is left.
    """
    project.run("init", "--agent", AGENT, "--count", "2", "--check", "test -e README")
    (project.path / "tasks.txt").write_text("- > write a.txt one\n- [x] > write done.txt before\n")
    with project.start("up", "tasks.txt") as first:
        until(lambda: "tasks" in project.store.counts().queues, "the queue")
        project.task("long", "write b.txt two", "leave 600", "think", "write c.txt three", queue="tasks")
        until(lambda: project.git("ls-tree", "--name-only", "main") == "README\na.txt", "a branch to land")
        until(lambda: (project.path / ".tessera/worktrees/long+1/b.txt").exists(), "the other to be at work")
        assert "are up already" in project.run("up", code=1)
        first.kill()
    until(lambda: len(project.running()) <= 1, "the agents to end with the swarm")  # but for what was left

    assert "`tessera up` was killed" in project.run("top")
    project.run("up", "tasks.txt", "--drain")
    assert project.git("ls-tree", "--name-only", "main") == "README\na.txt\nb.txt\nc.txt"
    merges = project.git("log", "--merges", "--format=%s", "main").splitlines()
    assert len(merges) == len(set(merges)) == 2
    assert project.store.task("long").failures == 0
    assert (project.running(), project.worktrees()) == ([], [])

    with project.start("up") as again:
        project.task("last", "write d.txt four", "think", queue="tasks")
        until(lambda: project.store.task("last").state == "leased", "the last one to be at work")
        assert "the agents have ended" in project.run("down")
        assert again.wait(60) == 0
    assert project.store.task("last").state == "ready"
    assert "no agents were up" in project.run("down")


@pytest.mark.usefixtures("default_signals")
def test_a_closed_terminal(project: Project) -> None:
    """It hangs up, and takes no more text. The task at hand is given back, and nothing goes on running."""
    project.run("init", "--agent", AGENT, "--count", "1")
    project.store.define_queue("tasks")
    project.task("long", "write a.txt one", "think", queue="tasks")
    with project.start("up") as swarm:
        until((project.path / ".tessera/worktrees/long+1/a.txt").exists, "the agent to be at work")
        swarm.stderr.close()
        swarm.send_signal(signal.SIGHUP)
        swarm.wait(60)
    task = project.store.task("long")
    assert (task.state, task.failures, project.running()) == ("ready", 0, [])


def test_agents_finish(project: Project) -> None:
    """After `down --finish` the task at hand is done and lands, and no other begins. The agent is a plain
    command on two queues, and the repository has a module named like one of Tessera's.
    """
    project.commit("click.py", "raise SystemExit('the wrong click')")
    command = "cat > prompt.txt; until test -e $SCRIPTED_SESSIONS/go; do sleep 0.05; done; echo Wrote it."
    (project.path / "swarm.toml").write_text(
        f'[[agents]]\ncommand = "{command}"\nqueues = ["tasks", "fixes"]\nprompt = "--Be brief."\n',
        encoding="utf-8-sig",
    )
    project.task("first", "the first one")
    project.task("second")
    with project.start("up") as swarm:
        until(lambda: project.store.task("first").state == "leased", "the agent to be at work")
        with project.start("down", "--finish") as down:
            assert any("no further task begins" in line for line in swarm.stderr)
            Path(project.env["SCRIPTED_SESSIONS"], "go").touch()
            assert (down.wait(60), swarm.wait(60)) == (0, 0)
        assert "fixes: 1 done, 1 to do, 0 dead" in swarm.stderr.read()
    assert project.outputs("first")[0]["answer"] == "Wrote it."
    assert project.git("show", "main:prompt.txt").startswith(
        "--Be brief.\n\n# Your task: Do first\n\n> the first"
    )
    assert project.store.task("second").attempts == 0


def test_finishing_waits_for_no_person(project: Project) -> None:
    """A branch that the user's own change holds up is listed instead."""
    (project.path / "swarm.toml").write_text('[[agents]]\ncommand = "date > README"\nqueue = "fixes"\n')
    (project.path / "README").write_text("Mine.\n")
    project.task("a")
    with project.start("up"):
        until(lambda: project.store.questions(open=True).questions, "the landing to wait")
        assert "tessera/a/1" in project.run("down", "--finish")


def test_pauses_between_starts() -> None:
    """They grow while a process keeps ending."""
    world, said = World(), []
    part = Part("one", ["--version"], os.environ, world.runtime())
    for pause in (1, 2, 4):
        part.start_if_due()
        until(lambda: part.has_ended(said.append), "its end")
        assert said[-1].endswith(f"it starts again in {pause} s")
        world.pass_seconds(pause - 1)
        part.start_if_due()
        assert not part.is_running
        world.pass_seconds(1)


def test_from_another_folder(project: Project) -> None:
    """The store is the repository's. A task that dies shows in the exit code, and its second attempt was told
    why the first had failed.
    """
    command = "cat > $SCRIPTED_SESSIONS/prompt; git init -q app; git -C app commit -q --allow-empty -m One"
    root, project.path = project.path, project.path / "src"
    project.path.mkdir()
    del project.env["TESSERA_STORE"]
    (root / "swarm.toml").write_text(f'[[agents]]\ncommand = "{command}"\n')
    project.run("queues", "define", "tasks", "--max-attempts", "2", "--backoff-base-seconds", "0")
    assert "1 dead" in project.run("up", "../README", "--drain", code=1)
    assert list(root.rglob("tessera.db")) == [root / "tessera.db"]
    assert (
        "app is a git repository of its own" in Path(project.env["SCRIPTED_SESSIONS"], "prompt").read_text()
    )


def test_the_key_is_renewed(project: Project, store: tessera.Tessera, world: World) -> None:
    """A week before its end, and when it was revoked. The former one counts for as long as it would have."""
    repository, file = Repository(project.path), project.path / ".tessera" / "key"
    keys = []
    for days in (0, 6, 2):
        world.pass_seconds(days * DAY_SECONDS)
        pages_key.renew(store, repository, world.runtime().now_us())
        keys.append(file.read_text())
    assert keys[0] == keys[1] != keys[2]
    assert [store.as_key(key).queues() for key in keys] == [[]] * 3
    assert file.stat().st_mode & 0o777 == 0o600
    pages_key.revoke_all(store, repository)
    assert pages_key.renew(store, repository, world.runtime().now_us())


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ("count = 2", "either a program or a command"),
        ('program = "claude"\ncommand = "true"', "either a program or a command"),
        ('command = "true"\nlive = true', "needs a program"),
        ('program = "claude"\nallow = ["git"]', "begins with no kind of action"),
        ('program = "claude"\n[landing]\nforce = true', "name the remote"),
        ('program = "claude"\n[budgets.other]\nusd = 1', "no agents work on a queue of that name"),
    ],
)
def test_wrong_settings(tmp_path: Path, lines: str, said: str) -> None:
    """They are refused before anything starts."""
    (tmp_path / "swarm.toml").write_text(f"[[agents]]\n{lines}\n")
    with pytest.raises(InvalidRequest, match=said):
        swarm_file.read(tmp_path / "swarm.toml")


def test_undo(project: Project) -> None:
    """All that `init` and `up` have set is gone. The store stays, and so does what nobody has merged."""

    def settings() -> list[str]:
        exclude = (project.path / ".git/info/exclude").read_text()
        return [
            exclude,
            project.git("config", "--list"),
            project.git("branch"),
            str(sorted(os.listdir(project.path))),
        ]

    before = settings()
    project.env["TESSERA_STORE"] = str(project.path / "tessera.db")
    project.run("init", "--agent", AGENT)
    project.run("up", "--drain")
    assert before != settings()
    printed = project.run("up", "--unit")
    unit = ConfigParser(strict=False, interpolation=None)
    unit.read_string(printed)
    again = subprocess.check_output(
        [*shlex.split(unit["Service"]["ExecStart"]), "--unit"],
        cwd=unit["Service"]["WorkingDirectory"],
        env=project.env,
        text=True,
    )
    assert again == printed
    job = plistlib.loads(project.run("up", "--launchd").encode())
    assert job["ProgramArguments"] == shlex.split(unit["Service"]["ExecStart"])
    assert job["WorkingDirectory"] == str(project.path)
    assert job["EnvironmentVariables"]["TESSERA_STORE"] == project.env["TESSERA_STORE"]
    worktree = Worktrees(Repository(project.path)).begin("half", 1, "main")
    (Path(worktree.path) / "half.txt").write_text("Half of it\n")

    said = project.run("down", "--undo")
    assert "tessera/half/1 (1 file changed, 1 insertion(+)). To take it: git merge tessera/half/1" in said
    assert "[[agents]]" in said
    assert project.git("show", "tessera/half/1:half.txt") == "Half of it"
    project.git("branch", "-D", "tessera/half/1")
    with tessera.open(project.path / "tessera.db") as store:
        (key,) = store.keys()
    assert key.revoked_at is not None
    for file in project.path.glob("tessera.db*"):
        file.unlink()
    assert settings() == before


def test_up_without_the_agent_program(project: Project) -> None:
    """It is refused at once: nothing is started that could not work."""
    project.run("init", "--agent", "nonesuch")
    assert "'nonesuch' is no agent program that is installed here" in project.run("up", code=1)


@pytest.mark.parametrize(
    ("text", "tasks"),
    [
        ("# Today\n\nMend the build\nWrite docs\n---\nMend the build\n", ["Mend the build", "Write docs"]),
        ("# Today\n\nFor all of us:\n\n1. Mend the build\n- [ ] Write docs\n- [x] Done before\n"
         "* Mend the build\n\n---\nThat is all.\n", ["Mend the build", "Write docs"]),
        ("- [ ] Add a login\n  with a password\n\n  - and tests\n  - [ ] Write docs\n- [x] Done\n  before\n",
         ["Add a login\n  with a password\n\n  - and tests",
          "Write docs\n\nIt is a part of: Add a login\n  with a password\n\n  - and tests"]),
        ("<!--\n- [ ] Not now\n-->\n```\n- an example\n```\n- Mend the\nbuild\n## Later\n",
         ["Mend the\nbuild"]),
        ("<!--\n- [ ] Not now\n-->\nWords about it\n", []),
        ("- Add\n  ```\n  <!-- this\n  - [ ] too\n  ```\n- b --> c\nLater:\n- d\n",
         ["Add\n  ```\n  <!-- this\n  - [ ] too\n  ```", "b --> c", "d"]),
        ("- [x] Done\n  - [x] So is this\n  - a note\n", []),
        ("- [x] Login\n  - [ ] Test it\n- [x] Search\n  - [ ] Test it\n",
         ["Test it\n\nIt is a part of: Login", "Test it\n\nIt is a part of: Search"]),
    ],
)  # fmt: skip
def test_lists_of_tasks(text: str, tasks: list[str]) -> None:
    """Lines of plain text; in Markdown the items of lists with what is below them, no words around them."""
    found = tasks_in(text, "tasks")
    assert [task["brief"]["do"] for task in found] == tasks
    assert found == tasks_in(text, "tasks")  # the same tasks, however often the list is given


def test_settings_of_a_listed_task() -> None:
    """They stand at the end of the line, and are no part of the text or the id."""
    plain, named, inside = tasks_in(
        "Mend a\nMend b effect=write-repo alone=path:src alone=port:80\nLet x alone=path be\n", "tasks"
    )
    assert (named["brief"], named["effect_class"]) == ({"do": "Mend b"}, "write-repo")
    assert named["alone"] == ["path:src", "port:80"]
    assert inside["brief"] == {"do": "Let x alone=path be"}
    assert "alone" not in plain
    assert "alone" not in inside
    assert tasks_in("Mend a effect=public", "tasks")[0]["task_id"] == plain["task_id"]
    assert tasks_in("Mend alone=path:./src/,port:80", "tasks")[0]["alone"] == ["path:src", "port:80"]


def test_tasks_begin_in_the_order_of_their_list(project: Project, tmp_path: Path) -> None:
    """One that is left from an earlier list is told of. Settings that were committed outlive an undo."""
    steps = [f"Step {number}" for number in range(1, 5)]
    project.commit("swarm.toml", f"[[agents]]\ncommand = 'grep -m 1 -o \"Step .\" >> {tmp_path}/order'")
    project.store.define_queue("tasks")
    earlier = project.store.enqueue(tasks_in("Step 0", "tasks")[0])
    (tmp_path / "tasks.txt").write_text("\n".join(steps))

    said = project.run("up", str(tmp_path / "tasks.txt"), "--drain")

    assert (tmp_path / "order").read_text().splitlines() == ["Step 0", *steps]
    assert said.count("not in this list") == 1
    assert f"Step 0 (tessera cancel {earlier}" in said
    assert "git rm swarm.toml" in project.run("down", "--undo")
    assert project.git("status", "--porcelain") == ""


def test_slips_in_the_list_and_the_settings_are_told_at_once(project: Project) -> None:
    settings = project.path / "swarm.toml"
    settings.write_text("[[agents]]\ncommand = 'cluade -p'")
    assert "cluade is not installed" in project.run("up", code=1)
    (project.path / "tasks.txt").write_bytes("Café".encode("cp1252"))
    assert "tasks.txt: not UTF-8" in project.run("up", "tasks.txt", code=1)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        settings.write_text(f"port = {taken.getsockname()[1]}\n[[agents]]\ncommand = 'cd src && make'")
        assert "name another `port`" in project.run("up", "--drain")


def test_agents_take_tasks_of_their_classes(project: Project) -> None:
    """A worker passes over others. A list with a task that no agent takes is refused."""
    project.store.enqueue(queue="fixes", kind="code", brief={"do": "x"}, effect_class="write-repo")
    project.task("reads", "say Read it.")
    work = ("work", "fixes", "--worker", "w", "--agent", AGENT, "--effect", "read", "--once")
    assert "done: reads" in project.run(*work)

    (project.path / "swarm.toml").write_text('[[agents]]\nprogram = "claude"\neffect_classes = ["read"]\n')
    (project.path / "tasks.txt").write_text("Look\nMend it effect=write-repo\n")
    said = project.run("up", "tasks.txt", code=1)
    assert "no agent in swarm.toml takes tasks of the effect class 'write-repo': 'Mend it'" in said


def test_how_tests_run(tmp_path: Path) -> None:
    """A target or a script of that name counts more than a folder."""
    assert command_for_tests(tmp_path) is None
    (tmp_path / "tests").mkdir()
    assert command_for_tests(tmp_path) == "python3 -m pytest -q"
    (tmp_path / "package.json").write_text('{"scripts": {"test": "node --test"}}')
    assert command_for_tests(tmp_path) == "npm test"
    (tmp_path / "Makefile").write_text("all:\n\techo\ntest: all\n\techo\n")
    assert command_for_tests(tmp_path) == "make test"
