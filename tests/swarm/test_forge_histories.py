"""Random histories of people's actions on the forge, with restarts and lost responses."""

from __future__ import annotations

import random
import re
from collections import Counter
from contextlib import closing, suppress

import pytest

from tessera.swarm.forges.model import ForgeUnavailable
from tessera.swarm.supervisor import reported
from tests.support.long_runs import cases
from tests.swarm.forge_swarm import ForgeSwarm
from tests.swarm.forges.fixtures import *  # noqa: F403
from tests.swarm.forges.proxy import LossyProxy
from tests.swarm.shell_swarm import QUEUE, QUEUES

LABEL = "agents"
ISSUES = (1, 2)
ACTIONS = 24


class History(ForgeSwarm):
    """A swarm that restarts between all steps, and the people around it.

    The check records each tree that it passes, and fails while there is a file called `broken`.
    """

    def __init__(self, project, team, proxy, seed):
        super().__init__(project, team)
        self.random = random.Random(seed)
        self.proxy = proxy
        self.url = proxy.url
        self.store = project.store
        self.checked = project.path.with_name("checked")
        self.green = set()
        self.log = []
        self.label = LABEL
        self.rules = {"merge": True, "rounds": 100}
        self.landing["check"] = f"test ! -e broken && git rev-parse HEAD^{{tree}} >> {self.checked}"
        self.seconds = 0
        clock = team.server.clock
        team.server.clock = lambda: clock() + self.seconds - 86_400
        proxy.after = self._after_request
        self.violations = []
        for number in ISSUES:
            assert team.open_issue(f"Issue {number}", label=LABEL) == number

    def _work(self, agents, landing):
        super()._work(
            {"command": 'rm -f broken; echo "$TESSERA_TASK_ID" >> "file-${TESSERA_TASK_ID##*-}"'}, landing
        )

    def _make_due(self, queue):
        """Also end long delays, so that a lost response does not stall the history."""
        if queue == QUEUE or self.proxy.dropped:
            self.store.edit_tasks(
                [task.task_id for task in self.store.tasks(queue, "ready").tasks], delay_seconds=0
            )
        return super()._make_due(queue)

    def _after_request(self, request):
        """Whenever Tessera has written to a pull request, check the invariants."""
        self.seconds += 1
        if re.match(r"POST .*/pulls$", request) and max(self.open_counts().values()) > 1:
            self.violations.append(f"a second pull request was opened: {self.open_counts()}")

    def open_counts(self):
        return Counter(map(issue_of, self.team.pulls("open")))

    def act(self):
        """Perform one random action that is possible now."""
        team = self.team
        pulls = self.team.pulls()
        issue = self.team.issue(self.random.choice(ISSUES))
        number = issue["number"]
        is_open = issue["state"] == "open"
        actions = {
            "close or reopen the issue": lambda: (team.close if is_open else team.reopen)(number),
            "relabel": lambda: (team.unlabel if issue["labels"] else team.label)(number, LABEL),
            "edit the issue": lambda: team.edit_issue(number, body=f"Version {self.seconds}"),
        }
        if unmerged := [pull for pull in pulls if not pull["merged_at"]]:
            pull = self.random.choice(unmerged)
            actions |= self._on_open(pull) if pull["state"] == "open" else self._on_closed(pull)
        name = self.random.choice(list(actions))
        self.log.append((name, number, unmerged and pull["number"]))
        self.seconds += 1
        actions[name]()

    def _on_open(self, pull):
        team = self.team
        number = pull["number"]
        branch = pull["head"]["ref"]

        def comment_and_edit():
            team.edit_comment(team.comment(number, "Change it."), f"Change it {self.seconds} times.")

        return {
            "close": lambda: team.close(number),
            "push": lambda: team.push(branch, {f"person-{self.seconds}": ""}),
            "break": lambda: team.push(branch, {"broken": ""}) and self.pass_ci(),
            "comment": comment_and_edit,
            "pass CI": self.pass_ci,
            "merge": lambda: self._merge(pull),
        }

    def _on_closed(self, pull):
        def reopen():
            self.team.reopen(pull["number"])

        return {
            "reopen": reopen,
            "reopen again": reopen,
            "reopen and merge": lambda: (reopen(), self._merge(pull)),
        }

    def _merge(self, pull):
        if "broken" not in self.team.files(pull["head"]["ref"]):
            self.team.request("PUT", f"pulls/{pull['number']}/merge", json={"merge_method": "squash"})

    def pass_ci(self):
        for pull in self.team.pulls("open"):
            if (commit := pull["head"]["sha"]) not in self.green:
                self.green.add(commit)
                self.team.finish_ci(commit)

    def settle(self):
        """Run without faults until three steps in a row change nothing."""
        self.proxy.drop_randomly(0, reads=0, writes=0)
        states = []
        while len(states) < 3 or states[-3:] != states[-1:] * 3:
            assert len(states) < 40, "the swarm does not settle"
            self.step()
            self.proxy.dropped.clear()
            tasks = [(task.task_id, task.state) for queue in QUEUES for task in self.store.tasks(queue).tasks]
            states.append((tasks, [(pull["state"], pull["head"]["sha"]) for pull in self.team.pulls()]))
        assert max(self.open_counts().values(), default=0) <= 1

    def verify(self):
        """Assert that the store agrees with the forge, and that Tessera merged only what was checked."""
        team = self.team
        tasks = reported.of_queue(self.store, QUEUE)
        statuses = {task.task_ids[0]: task.status for task in tasks}
        team.fetch()
        for pull in team.pulls():
            expected = {"open": ("waiting",), "closed": ("failed", "cancelled", "replaced")}[pull["state"]]
            status = statuses[re.search(r"project\d+-issue-[\d.]*\d", pull["body"])[0]]
            assert status in (("landed",) if pull["merged_at"] else expected), pull["number"]
            if pull["merged_at"] and team.pull(pull["number"])["merged_by"]["login"] == "bot":
                assert pull["head"]["sha"] in self.green
                assert (
                    team.git("rev-parse", f"{pull['merge_commit_sha']}^{{tree}}") in self.checked.read_text()
                )
        for issue in map(team.issue, ISSUES):
            own = [task for task in tasks if re.search(rf"-issue-{issue['number']}\b", task.task_ids[0])]
            if issue["state"] == "open" and issue["labels"]:
                assert own[-1].status in ("waiting", "failed")
        assert self.violations == []


def issue_of(pull):
    return int(re.findall(r"^Closes #(\d+)", pull["body"], re.MULTILINE)[0])


@cases("seed", 19, *range(1, 19), *range(20, 41))
def test_the_store_ends_up_agreeing_with_the_forge(project, make_team, seed):
    team = make_team("github", protected=False)
    with closing(LossyProxy(team)) as proxy:
        history = History(project, team, proxy, seed)
        try:
            history.settle()
            proxy.drop_randomly(seed, reads=0.01, writes=0.15)
            for _ in range(ACTIONS):
                history.act()
                for _ in range(history.random.choice([0, 1, 1, 2])):
                    history.log.append("step")
                    with suppress(ForgeUnavailable):
                        history.step()
            history.settle()
            history.verify()
            history.pass_ci()
            history.settle()
            history.verify()
        except AssertionError as error:
            pytest.fail(f"{error}\n{history.log}\n" + "\n".join(history.messages))
