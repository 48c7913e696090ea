"""Joined agents work for a week, with delegation, declines, interruptions, dialogs, limits and reboots."""

import re
from collections import Counter
from contextlib import closing
from random import Random
from typing import NamedTuple

import pytest

from tessera.cli.mcp.registration import CRASHES_MAX
from tessera.core.task_addresses import recipient_of, sender_of
from tessera.team.joined import joining
from tessera.team.joined.leases import heartbeats
from tessera.team.joined.task_wakes import JOINED_WAKES_MAX
from tests.support import long_runs
from tests.support.simulation.cluster import simulated
from tests.support.simulation.joined import Machine
from tests.team.joined.joined_agents import needs_attention

MINUTE = 60
HOUR = 3_600
PROGRAMS = ("claude", "codex")
DAY_HOURS = 6
IDLE_SECONDS_MAX = 4 * MINUTE  # one before the reminder and one after it, and the slow polling of this test
BEHAVIOURS = (
    "quick",
    "long",
    "hours",
    "declined",
    "asks",
    "forgets",
    "limit",
    "cleared",
    "delegates",
    "dies",
    "interrupted",
    "dialog",
)
STALL_SECONDS = 3 * MINUTE  # until the user sees a stall, with the slow polling of this test


class Calendar(NamedTuple):
    """The length of a week. Its CPU time is proportional to the time for which the machine is awake."""

    workdays: int
    days: int
    hour: int  # in seconds, while the machine is awake


SHORT = Calendar(workdays=1, days=2, hour=15 * MINUTE)
FULL = Calendar(workdays=5, days=7, hour=HOUR)


@long_runs.cases("seed", *range(20))
@pytest.mark.parametrize(
    "calendar", [pytest.param(SHORT, id="short"), pytest.param(FULL, id="full", marks=pytest.mark.costly)]
)
def test_a_week(tmp_path, monkeypatch, calendar, seed):
    monkeypatch.setattr(joining, "POLL_SECONDS", 40)
    monkeypatch.setattr(joining, "SEARCH_SECONDS", HOUR)
    monkeypatch.setattr(heartbeats, "CHECK_SECONDS", 20)
    with (
        simulated(str(tmp_path / "store.db"), seed) as cluster,
        closing(Machine(cluster, tmp_path)) as machine,
    ):
        week = Week(cluster, machine, Random(seed), calendar)
        week.play()
        week.check_outcome()


class Week:
    """Each task's kind is the behaviour of the first agent that claims it, or of all if it is `declined`."""

    def __init__(self, cluster, machine, random, calendar):
        self._workdays, self._days, self._hour = calendar
        self._cluster = cluster
        self._machine = machine
        self._random = random
        self._store = cluster.store
        self._agents = []
        self._working = {}  # task id: the agent that is in the middle of it
        self._idle_since = {}  # task id: when its holder stopped, with nothing to wait for
        self._limited_until = Counter()
        self._started = set()
        self._waiting = {}  # task id: the conversation that waits for its parts, and its lease
        self._parts = {}  # task id: the ids of the tasks that were delegated for it
        self._heard = set()  # the delegated tasks whose result a sender has read
        self._dying = []
        self._interrupted = set()  # the tasks on which the user has yet to decide
        self._stalls = {}  # what `status` must show: since when
        self._shown = set()
        self._holds_wake = False
        self._store.define_queue("q", max_crashes=CRASHES_MAX)  # the default hard cap needs more renewals

    def play(self):
        self._reboot()
        for day in range(self._days):
            if day < self._workdays:
                self._lead(day)
                self._holds_wake = True
                for kind in self._random.sample(BEHAVIOURS, len(BEHAVIOURS)):
                    self._store.enqueue(queue="q", kind=kind, brief={})
                    self._pass(DAY_HOURS * self._hour / len(BEHAVIOURS))
                    if self._random.random() < 0.1:
                        self._reboot()
            else:
                self._pass(DAY_HOURS * self._hour)
            self._idle_since.clear()
            self._stalls.clear()
            self._machine.suspend(24 * HOUR - DAY_HOURS * self._hour)
            if day % 2:
                self._reboot()

    def check_outcome(self):
        assert self._cluster.now > self._days * 24 * HOUR - HOUR
        assert len({re.sub(r"pc\S+", "", text) for text in self._shown}) == 4, self._shown
        tasks = self._store.tasks(limit=200).tasks
        self._check_delegated([task for task in tasks if sender_of(task.labels)])
        assert sum(task.kind in BEHAVIOURS for task in tasks) == self._workdays * len(BEHAVIOURS)
        wakes = Counter()
        for agent in self._machine.agents.values():
            to_work = [prompt for prompt in agent.prompts if not prompt.startswith("Tessera reports on")]
            wakes.update(task.task_id for task in tasks for prompt in to_work if task.task_id in prompt)
        for task in tasks:
            if task.kind == "declined":
                assert "unfinished 3 times" in task.park_reason
            elif recipient_of(task.labels) == "gemini":
                assert (task.state, wakes[task.task_id]) == ("ready", 0)
            else:
                assert task.state == "done", task
                assert len(self._store.results(task.task_id)) == 1
        assert max(wakes.values()) <= len(PROGRAMS) * JOINED_WAKES_MAX
        assert sum(len(agent.prompts) for agent in self._machine.agents.values()) < 5 * len(tasks)

    def _check_delegated(self, tasks):
        listed = {each.task_id: each for each in self._store.sent_tasks().tasks}  # what `status` shows
        assert len(tasks) == self._workdays * (4 + 2 + 2)  # no attempt has delegated a part again
        for task in tasks:
            assert (task.task_id in self._heard) != (task.task_id in listed), task
        unread = [each.sender for each in listed.values() if each.state == "done"]
        assert unread == ["pc.api-visitor-1"] * self._workdays

    def _lead(self, day):
        """Have an agent delegate, also to an absent program. Another delegates, and exits for good."""
        self._pass(2 * MINUTE)  # leases that expired during the night are reclaimed
        while len(holders := {task.worker for task in self._store.tasks(state="leased").tasks}) > 1:
            self._pass(MINUTE)
        lead, other = sorted(
            self._agents, key=lambda each: (each.holder.name in holders, self._random.random())
        )
        check = _delegate(lead, f"Check on day {day}")
        _delegate(lead, f"Review on day {day}", to=other.program, after=[check])
        _delegate(lead, f"Translate on day {day}", to="gemini")
        visitor = self._machine.start(lambda *_: None, program="visitor")
        _delegate(visitor, f"Count on day {day}")
        visitor.kill()

    def _pass(self, seconds):
        until = self._cluster.now + seconds
        while self._cluster.now < until:
            self._cluster.sleep(MINUTE)
            if self._dying:
                self._reboot()
            for task_id, since in list(self._idle_since.items()):
                worker = self._store.task(task_id).worker
                if worker is None:
                    del self._idle_since[task_id]
                elif any(each.holder.name == worker for each in self._working.values()):
                    self._idle_since[task_id] = self._cluster.now + MINUTE  # it was woken for another task
                else:
                    assert self._cluster.now - since < IDLE_SECONDS_MAX, f"{task_id} stays with an idle agent"
            self._check_stalls()
            if self._random.random() < 0.02 * HOUR / self._hour:
                for question in self._store.questions(open=True).questions:
                    if question.kind == "asks" or question.purpose == "session":
                        self._store.answer(question.question_id, "Yes.")
                        self._interrupted.discard(question.task_id)
                        self._stalls.pop(f"{question.asked_by} was interrupted", None)

    def _check_stalls(self):
        for text, since in list(self._stalls.items()):
            if self._cluster.now - since >= STALL_SECONDS:
                assert text in needs_attention(self._machine)
                self._shown.add(text)
                del self._stalls[text]

    def _stall(self, agent, reason):
        self._stalls[f"{agent.holder.name} {reason}"] = self._cluster.now

    def _wait_for_user(self, agent, reason):
        agent.status = "blocked"
        self._stall(agent, reason)
        for _ in range(10):
            self._cluster.sleep(MINUTE)
        agent.status = "busy"

    def _reboot(self):
        for agent in self._agents:
            agent.kill()
        self._working.clear()
        self._stalls.clear()
        self._idle_since.clear()
        self._cluster.sleep(self._random.choice([30, 10 * MINUTE]))
        self._dying.clear()
        resumed = {agent.program: agent for agent in self._agents if self._random.random() < 0.5}
        self._agents = [
            self._machine.start(self._turn, program=each, resumes=resumed.get(each)) for each in PROGRAMS
        ]
        assert {member.name for member in self._machine.members()} == {"pc.api-claude-1", "pc.api-codex-1"}

    def _turn(self, agent, prompt):
        if self._cluster.now < self._limited_until[agent]:
            agent.transcript.limit(round(self._limited_until[agent] - self._cluster.now))
            return
        if self._holds_wake and agent.program == "claude":
            self._holds_wake = False
            agent.transcript.hold_wake()
            self._wait_for_user(agent, "holds each wake for your approval")
            agent.transcript.prompt(prompt)
        assert not any(task_id in prompt for task_id in self._interrupted if "has work" not in prompt)
        if "you delegated" in prompt:
            self._collect(agent)
        if held := re.match(r"You still hold the Tessera task (\S+) \(fencing_token (\d+)", prompt):
            if (
                held[1] not in self._idle_since and self._store.task(held[1]).state == "leased"
            ):  # it was resumed
                self._work(agent, {"task_id": held[1], "fencing_token": int(held[2])})
            return
        if news := re.search(r"new note or answer.* task_id (\S+) and fencing_token (\d+)", prompt):
            lease = {"task_id": news[1], "fencing_token": int(news[2])}
            agent.call("heartbeat", **lease)
            if not self._work(agent, lease):
                return
        while (lease := agent.claim()) and self._work(agent, lease):
            pass

    def _work(self, agent, lease):
        """Act on a task. Return False if that ends the agent's turn."""
        task_id = lease["task_id"]
        assert task_id not in self._working, f"{task_id} was taken from a working agent"
        assert task_id not in self._interrupted, f"{task_id} runs again unasked"
        self._idle_since.pop(task_id, None)
        task = self._store.task(task_id)
        kind = task.kind
        assert recipient_of(task.labels) in (None, agent.program), f"{task_id} ran at the wrong recipient"
        if sender_of(task.labels) == agent.holder.name:  # then another agent has taken over as its sender
            assert task_id not in [each.task_id for each in self._store.sent_tasks(agent.holder.name).tasks]
        if kind in ("delegates", "dies"):
            return self._share(agent, lease, kind)
        if kind == "declined":
            agent.call("release", **lease, reason="Not possible.")
            return True
        if task_id in self._started or kind in ("task", "quick", "long", "hours"):
            self._finish(agent, lease, {"long": 12 * MINUTE, "hours": 2 * self._hour}.get(kind, MINUTE))
            return True
        self._started.add(task_id)
        if kind == "asks":
            agent.call("ask", **lease, question="May I?")
            return False
        if kind == "interrupted":
            self._cluster.sleep(1)
            self._interrupted.add(task_id)
            agent.transcript.interrupt()
            self._stall(agent, "was interrupted")
            return False
        if kind == "dialog":
            self._wait_for_user(agent, "is waiting for your answer to a dialog")
            self._finish(agent, lease, MINUTE)
            return True
        if kind == "limit":
            self._limited_until[agent] = self._cluster.now + self._hour
            agent.transcript.limit(self._hour)
            self._stall(agent, "has reached its usage limit")
        if kind == "cleared":
            agent.clear()
        self._idle_since[task_id] = self._cluster.now
        return False

    def _share(self, agent, lease, kind):
        """Delegate two parts of a task, unless an earlier attempt has, and wait for them."""
        task_id = lease["task_id"]
        if task_id not in self._parts:
            other = next(each for each in PROGRAMS if each != agent.program)
            self._parts[task_id] = {_delegate(agent, "Help", to=to, part_of=task_id) for to in (None, other)}
            self._dying += [agent] * (kind == "dies")
        self._waiting[task_id] = agent.name, lease
        self._collect(agent)
        return False

    def _collect(self, agent):
        self._heard.update(re.findall(r"^(\S+) \| .* \| done by", agent.call("status"), re.MULTILINE))
        for task_id, (conversation, lease) in list(self._waiting.items()):
            if conversation == agent.name and self._parts[task_id] <= self._heard:
                del self._waiting[task_id]
                if self._store.task(task_id).worker == agent.holder.name:
                    self._finish(agent, lease, MINUTE)

    def _finish(self, agent, lease, seconds):
        self._working[lease["task_id"]] = agent
        for _ in range(seconds // MINUTE):  # in steps, so that no work is done while the laptop sleeps
            self._cluster.sleep(MINUTE)
        receipt = agent.call("submit", **lease, output="done")
        if receipt.get("code") == "invalid_state":  # an answer to an earlier attempt's question has arrived
            agent.call("heartbeat", **lease)
            receipt = agent.call("submit", **lease, output="done")
        assert receipt.get("state") == "done", f"a working agent's result was rejected: {receipt}"
        del self._working[lease["task_id"]]


def _delegate(agent, text, **arguments):
    response = agent.call("delegate", text=text, **arguments)
    return re.search(r"elegated as (\S+)\.", response)[1]
