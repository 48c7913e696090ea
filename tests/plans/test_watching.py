"""`tessera up` notices an edited plan, and applies it only when asked. Commands accept its numbers."""

import json
import os
import select
import sys
import termios
from unittest.mock import patch

import pytest

from tessera.cli.workers import plan_watch
from tessera.core.runtime import real_runtime
from tessera.plans import storing
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.repository import Repository
from tessera.team.supervisor import plan_record
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.up import ForegroundSupervisor
from tests.support.team.cli_runner import advice_in
from tests.support.team.shell_workers import Workers
from tests.support.team.terminal_job import shell_in
from tests.support.waiting import until

pytestmark = pytest.mark.costly

PLAN = "- [ ] Add the home page\n- [ ] Add the help page\n- [ ] Add the news page\n  Show 30 days."
EDITED = (
    PLAN.replace("[ ] Add the help", "[x] Add the help").replace("30", "90") + "\n- [ ] Add the shop page"
)
DIFFERENCE = """\
tasks.md was edited (1 to add, 1 to cancel, 1 to change):
  add     #4 Add the shop page
  cancel  #2 Add the help page (no longer open)
  change  #3 Add the news page
            - Show 30 days.
            + Show 90 days.
"""
APPLY = "tessera up tasks.md --apply"


class WatchedWorkers:
    """A team without agents, whose plan is polled by the test."""

    def __init__(self, project, cli):
        self.project = project
        self.cli = cli

    def start(self, text=PLAN, *flags, file="tasks.md", plan=None):
        project = self.project
        project.write(file, text)
        self.cli.run("up", plan or file, *flags)
        self.lines = []
        settings = config.read(project.path / config.FILE)
        repository = Repository(project.path, real_runtime())
        self.watch = plan_watch.WatchedPlans(settings, repository, project.store, Advice(), self.lines.append)
        self.watch.start(None, project.env["TESSERA_STORE"])

    def edit(self, text, file="tasks.md"):
        self.project.write(file, text)
        return self.poll()

    def poll(self):
        self.lines.clear()
        for _ in range(2):
            self.watch.poll()
        return "\n".join(self.lines)

    def tasks(self):
        found = self.project.store.tasks("fixes").tasks
        return {task.brief["do"].split()[2]: task for task in found if task.state != "cancelled"}


@pytest.fixture
def watched(project, cli, monkeypatch):
    project.write_config({"command": "true"})
    monkeypatch.chdir(project.path)
    monkeypatch.setenv("XDG_STATE_HOME", project.env["XDG_STATE_HOME"])
    monkeypatch.setattr(ForegroundSupervisor, "run", lambda *_, **__: True)
    monkeypatch.setattr(plan_watch, "REST_FACTOR", 0)
    return WatchedWorkers(project, cli)


def test_an_edit_is_reported_once_and_applied_by_the_printed_command(watched, cli):
    watched.start()
    before = watched.tasks()
    assert watched.edit(EDITED) == f"{DIFFERENCE}To apply the edit: {APPLY}"
    assert watched.edit(EDITED + "\n") == ""
    assert watched.tasks() == before
    assert APPLY in advice_in(cli.run("status"))
    assert "Nothing." not in cli.run("status")
    assert json.loads(cli.run("status", "--json"))["report"]["plan_edits"][0]["command"] == APPLY

    cli.paste(APPLY)
    assert set(watched.tasks()) == {"home", "news", "shop"}
    assert "90" in watched.tasks()["news"].brief["do"]
    assert APPLY not in cli.run("status")
    assert watched.poll() == "the edit of tasks.md was applied"


def test_an_undone_edit_and_the_tick_of_a_finished_item_need_nothing(watched, project, cli):
    watched.start(PLAN, "--sequential")
    assert APPLY in watched.edit(EDITED)
    assert watched.edit(PLAN) == "the edit of tasks.md no longer changes any task"
    lease = project.store.claim("fixes", "w")
    project.store.submit(lease.task_id, lease.fencing_token, {}, "key")
    assert watched.edit(PLAN.replace("[ ]", "[x]", 1)) == ""
    assert "--apply" not in cli.run("status")


def test_a_corrected_title_replaces_its_task_and_spares_other_plans(watched, cli):
    watched.start("- [ ] Add the cart page", file="other.md")
    watched.start(PLAN.replace("help", "hlep"))
    assert "cancel  #3 Add the hlep page (removed)" in watched.edit(PLAN)
    cli.paste(APPLY)
    assert set(watched.tasks()) == {"cart", "home", "help", "news"}


def test_a_removed_item_that_was_kept_at_the_start_is_not_an_edit(watched):
    watched.start(PLAN + "\n- [ ] Add the shop page")
    watched.start(PLAN)
    assert watched.edit(PLAN + "\n") == ""


@pytest.mark.parametrize("stage", ["running", "landing"])
def test_an_edit_of_a_started_item_is_refused_with_a_command_that_works(watched, project, cli, stage):
    watched.start("- [ ] Add the home page")
    task_id = watched.tasks()["home"].task_id
    if stage == "running":
        project.store.claim("fixes", "w")
    else:
        workers = Workers(project)
        workers.scripts(task_id, "echo home > home")
        workers.work()
        assert f"tessera tasks cancel {task_id}" in watched.edit("- [x] Add the help page")
    (cancel,) = advice_in(watched.edit("- [x] Add the home page"))
    (deliver,) = advice_in(watched.edit("- [ ] Add the home page\n  In blue."))
    cli.paste(deliver)
    cli.paste(cancel)
    assert [row["status"] for row in json.loads(cli.run("status", "--json"))["report"]["tasks"]] == [
        "cancelled"
    ]


def test_an_invalid_or_missing_plan_is_reported_and_stops_nothing(watched, project, cli):
    watched.start()
    assert "cannot be applied as it is. tasks.md:5" in watched.edit(PLAN + "\n- [ ] Add a page after=typo")
    assert "cannot be applied" in cli.run("status")
    (project.path / "tasks.md").unlink()
    assert "cannot read it" in watched.poll()
    assert APPLY not in cli.run("status")
    assert watched.poll() == ""
    assert watched.edit(EDITED).startswith(DIFFERENCE)


def test_a_directory_and_a_plan_that_was_added_later_are_watched_apart(watched, project, cli):
    watched.start(file="feature/tasks.md", plan="feature")
    project.write("feature/more.md", "- [ ] Add the cart page")
    cli.run("up", "feature/more.md", "--apply")
    (command,) = advice_in(watched.edit(EDITED, "feature/tasks.md"))
    assert "cancel  #4" in watched.edit("- [x] Add the cart page", "feature/more.md")
    assert "Not applied (2)" in cli.run("status")
    cli.paste(command)
    assert set(watched.tasks()) == {"home", "news", "shop", "cart"}


def test_a_plan_whose_flags_are_unknown_is_reported_as_not_watched(watched, project, cli):
    project.write("more.md", "- [ ] Add the cart page")
    cli.run("enqueue-batch", "more.md", "--queue", "fixes")
    watched.start()
    assert "more.md are noticed only if" in watched.lines[0]


def test_an_order_of_unknown_origin_is_not_dropped(watched, project, cli):
    watched.start(PLAN, "--sequential")
    with plan_record.updating(Checkout(project.path)) as record:
        record.plans.clear()
    assert "nothing was changed" in cli.run(*APPLY.split()[1:], code=1)
    assert "No task changes" in cli.paste(f"{APPLY} --sequential")


def test_a_dry_run_and_another_store_change_nothing(watched, project, cli, tmp_path):
    watched.start()
    before = watched.tasks()
    project.write("tasks.md", "- [ ] Add the home page")
    assert "cancel  #2 Add the help page (removed)" in cli.paste(f"{APPLY} --dry-run")
    assert "another store" in cli.run(*APPLY.split()[1:], "--store", str(tmp_path / "other.db"), code=1)
    assert watched.tasks() == before


def test_a_move_is_refused_aloud(watched):
    watched.start("- [ ] Add the home page\n- [ ] Add the help page")
    assert "'Add the help page' starts after" in watched.edit(
        "- [ ] Add the help page\n- [ ] Add the home page"
    )


def test_a_task_that_starts_while_its_edit_waits_is_reported_once(watched, project):
    watched.start()
    watched.edit(PLAN.replace("[ ]", "[x]", 1))
    lease = project.store.claim("fixes", "w")
    project.store.heartbeat(lease.task_id, lease.fencing_token, checkpoint={"session": "s"})
    assert watched.poll().count("'Add the home page' has started without the edit") == 1


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_an_edit_of_a_stopped_item_is_refused_with_a_command_that_works(watched, project, cli, is_cancelled):
    watched.start("- [ ] Add the home page")
    if is_cancelled:
        cli.run("cancel", "1")
    while lease := project.store.claim("fixes", "w"):
        project.store.submit(lease.task_id, lease.fencing_token, {}, str(lease.fencing_token), ok=False)
    (command,) = advice_in(watched.edit("- [ ] Add the home page\n  In blue."))
    cli.paste(command)
    assert watched.tasks()["home"].state == "ready"


def test_a_new_dependency_on_work_that_has_yet_to_land_is_an_edit(watched, project, cli):
    watched.start("- [ ] Add the home page id=home")
    home = watched.tasks()["home"].task_id
    workers = Workers(project)
    workers.scripts(home, "echo home > home")
    workers.work()
    for option in ("", "after=home"):
        assert APPLY in watched.edit(f"- [ ] Add the home page id=home\n- [ ] Add the help page {option}")
        cli.paste(APPLY)
    assert list(watched.tasks()["help"].depends_on) == [home]
    assert "No task changes" in cli.paste(APPLY)


def test_a_long_edit_is_abridged(watched):
    watched.start()
    shown = watched.edit("\n".join(f"- [ ] Add the page{number} page" for number in range(1_000)))
    assert "add     980 more\n  cancel  #1" in shown


@pytest.mark.parametrize("edited", ["- [ ] Add the home page alone=x", "- [ ] Add the home page\n  In blue."])
def test_a_task_that_ends_during_the_edit_does_not_run_twice(watched, project, cli, edited):
    watched.start("- [ ] Add the home page", "--sequential")
    write = storing._Changes.write

    def overtaken(changes):
        lease = project.store.claim("fixes", "w")
        project.store.submit(lease.task_id, lease.fencing_token, {}, "key")
        write(changes)

    project.write("tasks.md", f"{edited}\n- [ ] Add the help page")
    with patch.object(storing._Changes, "write", overtaken):
        assert "changes do not reach it" in cli.paste(APPLY)
    home, help_page = project.store.tasks("fixes").tasks
    assert list(help_page.depends_on) == [home.task_id]


def test_the_key_applies_only_what_was_shown(watched, project):
    watched.start()
    screen, terminal = os.openpty()
    mode = termios.tcgetattr(terminal)

    def press(keys):
        os.write(screen, keys)
        select.select([terminal], [], [])
        return watched.poll()

    with open(screen), open(terminal) as tty, patch.multiple(sys, stdin=tty, stderr=tty):
        assert "Press a" in watched.edit(PLAN.replace("30", "60"))
        assert "was not applied" in press(b"tessera status\n")
        assert termios.tcgetattr(terminal) == mode
        assert "Press a" in watched.edit(PLAN.replace("30", "70"))
        assert press(b"\n") == ""
        project.write("tasks.md", EDITED)
        assert press(b"a").startswith(DIFFERENCE)
        assert "shop" not in watched.tasks()
        for _ in range(2):
            project.store.claim("fixes", "w")
        assert "no longer apply:\n  cancel  #2" in press(b"a")
        assert "shop" in watched.tasks()
        assert termios.tcgetattr(terminal) == mode


def test_numbers_stay_with_their_items_and_commands_accept_them(watched, project, cli):
    watched.start()
    watched.start("- [ ] Add the cart page\n## Later\n" + EDITED.replace("news page", "news page alone=x"))
    shown = cli.run("up", "tasks.md", "--dry-run")
    for name in ("#4 Add the cart", "#1 Add the home", "#3 Add the news", "#5 Add the shop"):
        assert name in shown
    news = watched.tasks()["news"].task_id
    for command in (["show", "3"], ["logs", "#3"], ["tell", "3", "In blue."], ["tasks", "cancel", "3"]):
        assert f"Using task {news} (Add the news page)" in cli.run(*command)
    assert "plan_item" not in cli.run("cancel", "#4")
    assert "Add the cart page" in cli.run("results", "4")
    cli.run("retry", "3")
    assert set(watched.tasks()) == {"home", "news", "shop"}
    assert "does not exist" in cli.run("cancel", "6", code=1)

    project.store.enqueue(queue="fixes", kind="task", brief={}, task_id="site-issue-1")
    assert "site-issue-1" in cli.run("cancel", "1", code=1)


@pytest.mark.parametrize("item", ["- [{}] Add the {} page id={}", "### Task {2}: Add {1}\n- [{0}] Write it"])
def test_a_number_never_overrules_those_of_the_plan(watched, cli, item):
    watched.start("\n".join(map(item.format, "x  ", ("base", "home", "help"), "123")))
    assert "write '#1'" in cli.run("cancel", "1", code=1)
    assert "home" in cli.run("show", "#1")
    assert "help" not in cli.run("cancel", "2", code=0 if "id=" in item else 1)


def test_a_number_is_no_plan_item_in_a_store_whose_ids_are_numbers(watched, project, cli):
    watched.start()
    orders = [
        {"queue": "fixes", "kind": "order", "brief": {}, "task_id": f"70{n:04}-a"} for n in range(1_000)
    ]
    project.store.enqueue_batch(orders)
    assert "home" in cli.run("show", "1")

    project.store.enqueue(queue="fixes", kind="order", brief={}, task_id="71")
    events = project.store.events()
    for command in ("cancel 1", "tasks show 1 --json", "tell 1 Hi", "enqueue fixes Hi --depends-on 1"):
        assert "write '#1'" in cli.run(*command.split(), code=1)
    cli.run("tasks", "cancel", "1", "--reason", "refunded", code=1)

    assert project.store.events() == events
    assert "home" in cli.run("show", "#1")


def test_rerun_accepts_a_number(watched, project, cli):
    watched.start("- [ ] Add the home page")
    workers = Workers(project)
    workers.scripts(watched.tasks()["home"].task_id, "echo home > home")
    workers.drain()
    project.git("update-ref", "refs/heads/main", "main~")
    assert "add     #1 Add the home page" in cli.paste(f"{APPLY} --rerun 1")


def hold_agents(project):
    """Configure an agent that saves its prompt, once the returned file exists."""
    gate = project.path.with_name("gate")
    script = f"until [ -e {gate} ]; do sleep 0.1; done; cat > $TESSERA_TASK_ID.txt"
    project.write_config({"command": f"sh -c '{script}'"}, landing={"check": "exit 0", "tick": True})
    project.write("tasks.md", PLAN)
    return gate


def test_in_a_shell_one_key_applies_the_edit_even_after_a_pause(project):
    gate = hold_agents(project)
    project.write("tasks.md", "- [ ] Add a mistake")
    with shell_in(project) as shell:
        shell.start("up tasks.md --drain")
        shell.read_until("Press a key")
        project.write("tasks.md", PLAN)
        shell.type("\n")
        assert "#3 Add the news page" in shell.read_until("Press a key")
        shell.type("\n")
        until(lambda: project.store.counts().queues["fixes"].leased)
        project.write("tasks.md", EDITED)
        assert DIFFERENCE in shell.read_until("Press a to apply")
        shell.type("\x1a")
        shell.read_until()
        shell.type("fg\n")
        shell.read_until("--drain")
        shell.type("a")
        shell.read_until("1 updated")
        gate.touch()
        rest = shell.read_until()
    assert "3 landed" in rest
    assert "was edited" not in rest
    assert "has already started" not in rest
    assert "Show 90 days" in project.git("log", "-p")


def test_without_a_terminal_the_log_and_the_report_name_the_edit(project):
    gate = hold_agents(project)
    with project.start("up", "tasks.md", "--drain") as up:
        until(lambda: project.store.counts().queues["fixes"].leased)
        project.write("tasks.md", EDITED)
        assert any(APPLY in line for line in up.stderr)
        project.run(*APPLY.split()[1:])
        project.write("tasks.md", EDITED + "\n- [ ] Add the cart page")
        gate.touch()
        rest = up.stderr.read()
        assert up.wait() == 0
    assert f"Not applied (1)\n  tasks.md was edited (1 to add)\n    To apply the edit: {APPLY}" in rest
    assert "3 landed" in rest
