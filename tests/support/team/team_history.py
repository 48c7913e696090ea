"""Random actions of two leads, a user and a failing machine, with a record of what each was promised."""

import json
import re
import shlex
import signal
import time
from collections import defaultdict
from contextlib import suppress
from typing import ClassVar

import psutil

from tessera.core.names import TEAM_QUEUE
from tessera.team.agents.task_costs import spent_on
from tests.support.team.project import AGENT
from tests.support.team.started_team import users_files
from tests.support.waiting import until

AMPLE_USD = 1_000
# Each turn performs all of these, so a kill between two steps loses none.
_STEPS = "sh sleep 1\nshow cat version"
_ENDING = re.compile(r"^([\w-]+) \|.* (done by|failed,|was cancelled).*\n> (.*)", re.MULTILINE)
_WEIGHTS = {
    "delegate": 8,
    "tell": 3,
    "cancel": 1,
    "status": 3,
    "edit_files": 2,
    "edit_settings": 2,
    "revert_settings": 2,
    "kill_lead": 2,
    "kill": 5,
    "down": 1,
    "up": 1,
    "agree": 3,
}


class Actions:
    """Random actions on a team. Agents and the user's commands write to one log, which has their order."""

    weights: ClassVar[dict[str, int]]  # by the name of an action's method
    victims: ClassVar[tuple[str, ...]]  # how the commands end that are killed, besides the supervisor

    def __init__(self, team, rng):
        self.team = team
        self.project = team.project
        self.rng = rng
        self.log = team.sessions / "history"
        self._up = None

    def step(self):
        """Perform a random action, and check the invariants that hold at every moment."""
        (action,) = self.rng.choices(list(self.weights), list(self.weights.values()))
        self._note("action", action)
        getattr(self, action)()
        time.sleep(self.rng.uniform(0, 1))  # the random moment is the test's input
        self.check()

    def kill(self):
        groups = [self._supervisors(), *map(self._running, self.victims)]
        if groups := [group for group in groups if group]:
            victim = self.rng.choice(self.rng.choice(groups))
            with suppress(psutil.Error):
                self._note("kill", *victim.cmdline()[-2:])
                victim.kill()
            if self._up and victim.pid == self._up.pid:
                self._up.wait()

    def _delegated_as(self, task_id):
        """Return the id that `delegate` has returned for a task, its retry or its follow-up."""
        change = self.project.store.code_change(task_id).change
        return self._delegated_as(change.follows) if change.follows else change.change_id

    def _supervisors(self):
        return list(filter(None, [self.team.supervisor()])) + self._running("lead_requests start")

    def _running(self, text):
        found = {}
        for process in self.team.processes():
            with suppress(psutil.Error):
                if text in " ".join(process.cmdline()[-2:]) and "-c" not in process.cmdline():
                    found[process] = process.parent()
        return [process for process, parent in found.items() if parent not in found]  # not those that fork

    def _note(self, *words):
        with self.log.open("a") as log:
            log.write(" ".join(map(str, words)) + "\n")


class History(Actions):
    """One history of read-only tasks."""

    weights = _WEIGHTS
    victims = ("worker_process work", "scripted_agent.py")

    def __init__(self, team, rng, day_usd):
        super().__init__(team, rng)
        self.promised = defaultdict(list)  # for each task, the version of the files that each round is about
        self.received = defaultdict(list)  # for each task, the endings that leads were shown
        self._version = 0
        self._commands = 0
        self._count_max = 0
        self._is_down = False
        self._script = team.sessions / "agent"
        self._script.write_text(f'echo "start $1 $TESSERA_TASK_ID" >> {self.log}\nexec {AGENT}\n')
        self.project.env["SCRIPTED_EVERY_TURN"] = _STEPS
        self._files = None
        self._write_settings({"command": 0, "count": 2, "day_usd": day_usd})
        self.agree()
        self.project.store.define_queue(TEAM_QUEUE, backoff_base_seconds=0, max_attempts=20)
        self._files = users_files(self.project.path)
        self.edit_files()
        self.leads = [team.lead(), team.lead()]

    def check(self):
        assert users_files(self.project.path) == self._files
        agents = self._running("scripted_agent.py")
        workers = self._running("worker_process work")
        supervisors = {_parent(worker) for worker in workers} & {*self._supervisors()}
        # Only what is still running now has run at the same time.
        assert len([each for each in agents if _is_alive(each)]) <= self._count_max
        assert len([each for each in supervisors if _is_alive(each)]) <= 1

    def settle(self):
        """Remove every obstacle, and let the leads read until they wait for nothing."""
        if self._agreed["day_usd"] != AMPLE_USD:
            self._stop_up()
            self._note("raised")
            self._write_settings(self._agreed | {"day_usd": AMPLE_USD})
        if self._is_down or self._settings != self._agreed:
            self._write_settings(self._settings or self._agreed)
            self.agree()
        self.delegate()  # a supervisor cleans up after one that was killed
        for lead in self.leads:
            until(lambda lead=lead: "You have no" in self._call(lead, "status", wait_seconds=1), 150)
        self._stop_up()
        self.check()

    # The leads

    def delegate(self):
        self.edit_files()
        is_spent = spent_on(self.project.store, TEAM_QUEUE).usd > self._agreed["day_usd"]
        response = self._call(self.rng.choice(self.leads), "delegate", text="Look", worktree="read")
        if found := re.match(r"Delegated as (\S+)\.", response):
            self.promised[found[1]].append(self._version)
            self._note("unaffordable" if is_spent else "delegated", found[1])
        else:
            assert self._is_down or self._settings != self._agreed, response

    def tell(self):
        task_id, response = self._about_a_task("tell", text="Look again.")
        if "The conversation continues" in response:
            self.promised[task_id].append(self._version)

    def cancel(self):
        task_id, response = self._about_a_task("cancel", reason="Not needed.")
        if response.startswith("Cancelled"):
            self.promised[task_id].pop()

    def status(self):
        self._call(self.rng.choice(self.leads), "status", wait_seconds=self.rng.choice([0, 3]))

    def _about_a_task(self, tool, **arguments):
        task_id = self.rng.choice(list(self.promised)[-3:] or ["none"])
        for lead in self.leads:
            response = self._call(lead, tool, task_id=task_id, **arguments)
            if not re.search("you did not delegate|this task belongs to", response):
                break
        return task_id, response

    def _call(self, lead, tool, **arguments):
        response = lead.call(tool, **arguments)
        self._note("response", tool, json.dumps(response))
        for task_id, ending, text in _ENDING.findall(response):
            version = int(text) if ending == "done by" and text.isdigit() else text
            self.received[self._delegated_as(task_id)].append(version)
        return response

    # The machine

    def kill_lead(self):
        index = self.rng.randrange(2)
        if self.rng.random() < 0.5:
            self.leads[index].send("delegate", text="Never acknowledged", worktree="read")
            time.sleep(self.rng.uniform(0, 1))
        self.leads[index].kill()
        self.leads[index] = self.team.lead()
        self._call(self.leads[index], "status", wait_seconds=0)

    # The user

    def edit_files(self):
        self._version += 1
        self._write("version", self._version)

    def edit_settings(self):
        self._commands += 1
        changes = self.rng.choice([{"command": self._commands}, {"count": 1}, {"count": 3}, None])
        self._write_settings(changes and self._agreed | changes)

    def revert_settings(self):
        self._write_settings(self._agreed)

    def agree(self):
        if self._settings is None:
            assert "swarm.toml" in self.project.run("team", "--yes", code=1)
            return
        self._allow()
        self.project.run("team", "claude", "--yes")
        self._agreed = self._settings

    def up(self):
        if self._up and self._up.poll() is None:
            self._stop_up()
        elif self._settings:
            self._allow()
            with (self.team.sessions / "up.log").open("a") as output:
                self._up = self.team.enter_context(self.project.start("up", stdout=output))
            until(lambda: (each := self.team.supervisor()) and each.pid == self._up.pid, 120)

    def down(self):
        self.project.run("down", *self.rng.choice([[], ["--finish"]]))
        self._note("down")
        self._is_down = True
        if self._up:
            self._up.wait()

    def _stop_up(self):
        if self._up:
            self._up.send_signal(signal.SIGINT)
            self._up.wait()

    def _allow(self):
        self._note("allow", self._settings["command"])
        self._count_max = max(self._count_max, self._settings["count"])
        self._is_down = False

    def _write_settings(self, settings):
        """Write `swarm.toml`. None makes it invalid."""
        self._note("settings", settings)
        self._settings = settings
        if settings is None:
            self._write("swarm.toml", "[[agents")
            return
        program = shlex.join(["sh", str(self._script), str(settings["command"])])
        self._write(
            "swarm.toml",
            f'[[agents]]\nname = "scripted"\nqueue = "fixes"\nprogram = "{program}"\n'
            f"count = {settings['count']}\n[budgets.{TEAM_QUEUE}]\nday_usd = {settings['day_usd']}\n"
            "[sandbox]\nenabled = false",
        )

    def _write(self, name, text):
        """Replace one of the user's files atomically, as an editor does."""
        new = self.team.sessions / "new"
        new.write_text(f"{text}\n")
        if self._files:
            self._files[name] = new.read_bytes()
        new.replace(self.project.path / name)


def _parent(process):
    with suppress(psutil.Error):
        return process.parent()


def _is_alive(process):
    with suppress(psutil.Error):
        return process.status() != psutil.STATUS_ZOMBIE
