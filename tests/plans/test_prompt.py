"""In a terminal, `tessera up` shows a new or changed plan, and stores it only after a key."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, suppress
from unittest.mock import patch

import pytest

from tessera.cli.main import main
from tessera.cli.workers import plan_prompt
from tessera.team.supervisor.up import ForegroundSupervisor
from tests.support.team.project import Project
from tests.support.team.terminal_job import shell_in

pytestmark = pytest.mark.costly


ASKED = "Press a key"
Up = Callable[..., str]


@pytest.fixture
def up(project: Project, monkeypatch: pytest.MonkeyPatch) -> Up:
    """A function that writes a plan, runs `up` on a terminal without agents, and returns its output."""
    project.write_config({"command": "true"})
    monkeypatch.setenv("TESSERA_STORE", project.env["TESSERA_STORE"])
    monkeypatch.setattr(ForegroundSupervisor, "run", lambda *_, **__: True)
    monkeypatch.setattr(plan_prompt, "ANSWER_SECONDS", 300)

    def run(titles: str, key: str = "\n", *, file: str = "plan.md", ahead: str = "", top: str = "") -> str:
        project.write(file, top + "\n".join(f"- [ ] Add the {title} page" for title in titles.split()))
        screen, terminal = os.openpty()
        os.write(screen, ahead.encode())
        with (
            ThreadPoolExecutor(1) as pool,
            open(terminal) as stdin,
            open(terminal, "w", closefd=False) as stderr,
            patch.multiple(sys, stdin=stdin, stderr=stderr),
            chdir(project.path),
        ):
            shown = pool.submit(watch, screen, key)
            main(["up", file], standalone_mode=False)
        return shown.result()

    return run


def watch(screen: int, key: str) -> str:
    lines = []
    with open(screen) as output, suppress(OSError):  # Linux raises EIO when the other side closes
        for line in output:
            lines.append(line)
            if ASKED in line:
                os.write(screen, key.encode())
    return "".join(lines)


def queued(project: Project) -> dict[str, set[str]]:
    """Return each unfinished task's name, with those of the unfinished tasks that it waits for."""
    tasks = [task for task in project.store.tasks("fixes").tasks if task.state not in ("done", "cancelled")]
    names = {task.task_id: task.brief["do"].split()[2] for task in tasks}
    return {names[task.task_id]: {names[each] for each in task.depends_on if each in names} for task in tasks}


def test_only_a_new_or_changed_plan_is_shown(project: Project, up: Up) -> None:
    shown = up("home help", "xq", ahead="\n")
    assert "#2 Add the help page" in shown
    assert "2 may run at the same time" in shown
    assert "drop" not in shown
    assert queued(project) == {}

    up("home help", ahead="q")
    assert queued(project) == {"home": set(), "help": set()}
    assert ASKED not in up("home help")
    assert ASKED in up("home help news")


def test_the_order_applies_to_queued_items_and_is_remembered(project: Project, up: Up) -> None:
    up("home help news")
    started, finished = (project.store.claim("fixes", "w") for _ in range(2))
    project.store.submit(finished.task_id, finished.fencing_token, {}, "key")
    project.store.release(started.task_id, started.fencing_token)
    up("home help news shop", "o")
    in_order = {"home": set(), "news": {"home"}, "shop": {"news"}}
    assert queued(project) == in_order

    assert ASKED not in up("home help news shop")
    assert queued(project) == in_order
    up("home help news shop cart")
    assert queued(project) == {**in_order, "cart": {"shop"}}
    up("home help news shop cart", top="<!-- parallel -->\n")
    assert not any(queued(project).values())


def stop(project: Project, name: str, how: str = "cancelled") -> None:
    (task,) = (task for task in project.store.tasks("fixes").tasks if name in task.brief["do"].split())
    if how == "cancelled":
        project.store.cancel(task.task_id, "Not needed")
    while project.store.task(task.task_id).state != how:
        lease = project.store.claim("fixes", "w")
        project.store.submit(lease.task_id, lease.fencing_token, {}, str(lease.fencing_token), ok=False)


def dependencies(project: Project) -> dict[str, list[str]]:
    tasks = project.store.tasks("fixes").tasks
    names = {task.task_id: task.brief["do"].split()[2] for task in tasks}
    return {names[task.task_id]: [names[each] for each in task.depends_on] for task in tasks}


@pytest.mark.parametrize("how", ["cancelled", "dead"])
def test_the_order_passes_over_items_that_cannot_run(project: Project, up: Up, how: str) -> None:
    top = "- [ ] Add the home page id=home\n- [ ] Add the help page after=home\n"
    up("", top=top)
    stop(project, "home", how)
    up("news shop", "o", top=top)
    assert dependencies(project) == {"home": [], "help": ["home"], "news": [], "shop": ["news"]}
    assert ASKED not in up("news shop", top=top)


def test_an_order_continues_before_its_cancelled_end(project: Project, up: Up) -> None:
    up("home help", "o")
    stop(project, "help")
    up("home help news")
    assert dependencies(project)["news"] == ["home"]


def test_a_failure_in_a_chosen_order_keeps_blocking_what_follows(project: Project, up: Up) -> None:
    up("home help news", "o")
    stop(project, "home", "dead")
    assert ASKED not in up("home help news")
    assert dependencies(project) == {"home": [], "help": ["home"], "news": ["help"]}


def test_the_summary_is_printed_once(up: Up) -> None:
    assert up("home help").count("tasks from plan.md") == 1


def test_dropping_spares_other_plans_and_can_be_undone(project: Project, up: Up) -> None:
    up("hmoe help")
    project.store.claim("fixes", "killed")
    up("shop", file="other.md")
    assert ASKED not in up("hmoe help")

    removed, others = up("home", "d").split("Removed from plan.md")[1].split("From other plans")
    assert ("hmoe" in removed, "help" in removed, "shop" in others) == (True, True, True)
    assert set(queued(project)) == {"home", "shop"}
    up("help news", "b")
    assert queued(project) == {"shop": set(), "help": set(), "news": {"help"}}


def test_without_an_answer_everything_runs(project: Project, up: Up, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plan_prompt, "ANSWER_SECONDS", 0.01)
    up("home", "")
    assert "still to do, but not in this list" in up("help", "")
    assert set(queued(project)) == {"home", "help"}


def test_a_long_plan_ends_with_its_summary(up: Up) -> None:
    lines = up(" ".join(f"item{number}" for number in range(1_000)), "q").splitlines()
    assert "1,000 new" in "".join(lines[-8:])


def test_in_a_shell(project: Project) -> None:
    """Ctrl-C stores nothing. A background job and a command with piped input do not ask."""
    project.write_config(
        {"command": "true", "queue": "new"}, landing={"check": "false", "preflight": "require"}
    )
    project.write("plan.md", "- [ ] Add the home page")
    project.write("other.md", "- [ ] Add the help page")
    with shell_in(project) as shell:
        shell.start("up plan.md --drain")
        shell.read_until(ASKED)
        shell.type("\x03")
        assert "no task was stored" in shell.read_until()
        assert "new" not in project.store.counts().queues
        for arguments in ("plan.md & wait", "other.md < <(echo q)"):
            shell.start(f"up {arguments}")
            assert ASKED not in shell.read_until("fails on main")
            shell.read_until()
    assert project.store.counts().queues["new"].ready == 2
