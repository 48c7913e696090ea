"""Random changes of two leads, beside a user who edits, commits and switches branches, and a failing machine.

Each request is a wish for a file of that name, so git alone shows what has become of it.
"""

import itertools
import json
import re
import shlex
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from tessera.core.names import TEAM_QUEUE
from tests.support.team.started_team import continued_as
from tests.support.team.team_history import AMPLE_USD, Actions
from tests.support.waiting import until

BRANCHES = ("main", "feature")
AGENT = shlex.join([sys.executable, "-S", str(Path(__file__).with_name("wishing_agent.py"))])
# Agents spoil their dependencies, which must reach neither the check nor another agent.
WORKSPACE = {
    "install": "mkdir -p node_modules; cd node_modules; echo '*' > .gitignore; echo intact > library"
}
CHECK = """
test "$(cat node_modules/*)" = intact || echo spoiled check >> $SCRIPTED_SESSIONS/history
sleep 0.5
for file in $(grep -ls flawed wish-*-broken); do echo "$file is flawed"; failed=1; done
test -z "$failed" && echo "passed $(git rev-parse HEAD^{tree})" >> $SCRIPTED_SESSIONS/history
"""
_CRITIC = r"""
id=$(sed -n 's/.*{"review": "\([^"]*\)".*/\1/p' | tail -1)
sleep 0.5
flaws=$(grep -ls flawed wish-*-bug | sed 's/$/ is flawed./' | tr '\n' ' ')
decision=request-changes
test -z "$flaws" && decision=approve && echo reviewed wish-* >> $SCRIPTED_SESSIONS/history
printf '{"review": "%s", "decision": "%s", "comment": "Read. %s"}' $id $decision "$flaws"
"""
_REPORT = re.compile(r"^([\w-]+) \| (.*?)(?=^[\w-]+ \| |\Z)", re.MULTILINE | re.DOTALL)
WISH = re.compile(r"wish-\d+-[a-z]+")


@dataclass
class Change:
    """What a lead has asked for, and what it was told."""

    target: str
    wishes: list[str]  # only those that were acknowledged
    review: str | None = None
    ask_user: bool = False
    needs: list[str] = field(default_factory=list)
    approved: set[str] = field(default_factory=set)  # the wishes in the diffs that the user has approved
    when_stopped: set[str] | None = None  # what had landed when it was cancelled or rejected
    commits: set[str] = field(default_factory=set)  # as reported


class ChangeHistory(Actions):
    """One history of changes."""

    weights = {
        "delegate": 8,
        "tell": 6,
        "move": 2,
        "cancel": 2,
        "status": 4,
        "edit": 2,
        "commit": 2,
        "switch": 2,
        "kill_lead": 1,
        "kill": 5,
    }
    victims = ("worker_process work", "worker_process land", "wishing_agent.py")

    def __init__(self, team, rng, strategy):
        super().__init__(team, rng)
        self.changes = {}  # by task id
        self._numbers = itertools.count(1)
        self._unacknowledged = {}  # by wish
        self._edits = []  # the user's uncommitted lines
        self._committed = {branch: [] for branch in BRANCHES}
        self._is_edit_in_the_way = False
        self._branch = "main"
        self.project.commit("shared", "first")
        self.project.git("branch", "feature")
        self._earlier = self.project.git("rev-list", "main").split()
        (team.sessions / "check").write_text(CHECK)
        (team.sessions / "critic").write_text(_CRITIC)
        team.set_up(
            {"name": "one", "program": AGENT, "count": 2},
            {"name": "two", "program": AGENT},
            {"name": "critic", "command": f"sh {team.sessions}/critic"},
            landing={"check": f"sh {team.sessions}/check", "strategy": strategy, "gates": True},
            workspace=WORKSPACE,
            budgets={"team-agents": {"day_usd": AMPLE_USD}},
        )
        self.project.store.define_queue(TEAM_QUEUE, backoff_base_seconds=0, max_attempts=20)
        self.leads = [team.lead(), team.lead()]
        for _ in BRANCHES:  # git often refuses later switches, and every history should use both branches
            self.switch()
            self.delegate()

    def check(self):
        lines = (self.project.path / "shared").read_text().split() if self._edits else []
        assert set(self._edits) <= set(lines)

    def settle(self):
        """Let the leads read until they wait for nothing. The user commits once an edit is in the way."""
        self.edit()
        self._is_edit_in_the_way = False
        until(lambda: self._read_all() or self._is_edit_in_the_way)
        until(self.commit)
        until(self._read_all)

    def verify(self):
        """Compare git with what was asked for, and with what the leads are told in the end."""
        log = [line.split() for line in self.log.read_text().splitlines()]
        passed = {words[1] for words in log if words[0] == "passed"}
        assert not any(words[0] == "spoiled" for words in log)
        reviewed = {wish for words in log if words[0] == "reviewed" for wish in words}
        for branch in BRANCHES:
            for line in self.project.git("log", "-g", "--format=%T %H %s", branch).splitlines():
                tree, commit, subject = line.split(" ", 2)
                assert tree in passed or commit in self._earlier or subject == "The user's", line
            lines = self.project.git("show", f"{branch}:shared").split()
            granted = [wish for wish in self._wishes(branch) if wish.endswith("shared")]
            assert sorted(lines) == sorted(["first", *self._committed[branch], *granted])
            asked = {wish for each in self.changes.values() if each.target == branch for wish in each.wishes}
            assert self._wishes(branch) <= asked
        assert self.project.status() == ["?? swarm.toml"]
        for task_id, change in self.changes.items():
            self._verify(task_id, change, reviewed)

    def _verify(self, task_id, change, reviewed):
        while task_id:
            text = self._call(self.leads[0], "status", task_id=task_id)
            task_id = continued_as(text)
        landed = self._landed(change)
        if change.when_stopped is None:
            assert landed == set(change.wishes), text
            assert re.search("done by|ended without a change", text), text
        else:
            assert landed == change.when_stopped, text
        assert not change.review or landed <= reviewed, text
        assert not change.ask_user or landed <= change.approved, text
        for wish in landed:
            options = ("--first-parent", "--diff-filter=A", "--format=%H", "--no-patch")
            (commit,) = self.project.git("log", *options, change.target, "--", wish).split()
            assert commit[:12] in change.commits, text
            needed = [self.changes[each] for each in change.needs]
            assert all(
                each.wishes[0] in self._wishes(commit) for each in needed if each.target == change.target
            )
        unlanded = set(change.wishes) - landed
        has_work = any(self._wishes(branch) & unlanded for branch in self.project.branches())
        if found := re.search(r"It is on the branch (\S+):", text):
            # The branch is empty if its agent was stopped before it wrote anything.
            assert bool(self._wishes(found[1]) & unlanded) == has_work, text
        elif "no branch has it" in text:
            assert not has_work, text

    def _wishes(self, revision):
        return set(filter(WISH.fullmatch, self.project.files(revision)))

    def _landed(self, change):
        return self._wishes(change.target) & set(change.wishes)

    # The leads

    def delegate(self):
        rng = self.rng
        review = rng.choice([None, "critic"])
        needs = rng.choice([[], [], list(self.changes)[-1:]])
        change = Change(self._branch, [self._wish(review)], review, rng.random() < 0.25, needs)
        options = {"review": review, "ask_user": change.ask_user, "needs": needs}
        given = {name: value for name, value in options.items() if value}
        response = self._call(rng.choice(self.leads), "delegate", **self._request(change), **given)
        if found := re.match(r"Delegated as (\S+)\.", response):
            self.changes[found[1]] = change
        else:
            assert "without the changes of" in response, response

    def tell(self, **options):
        if task_id := self._recent():
            change = self.changes[task_id]
            wish = self._wish(change.review)
            response = self._about(task_id, "tell", text=f"More\nGrant {wish}", **options)
            if response.startswith("{"):
                assert "just finishing" in response, response
            else:
                change.wishes.append(wish)
                change.when_stopped = None

    def move(self):
        self.tell(to=self.rng.choice(["one", "two"]))

    def cancel(self, task_id=None):
        if task_id := task_id or self._recent():
            response = self._about(task_id, "cancel", reason="Not needed.")
            if response.startswith("Cancelled") or "is now cancelled" in response:
                self.changes[task_id].when_stopped = self._landed(self.changes[task_id])

    def status(self):
        self._read(self.rng.choice(self.leads), self.rng.choice([0, 3]))

    def _wish(self, review):
        trouble = self.rng.choice(["plain", "shared", "shared", "broken", *(["bug"] * 2 if review else [])])
        return f"wish-{next(self._numbers)}-{trouble}"

    def _request(self, change):
        (wish,) = change.wishes
        return {
            "text": f"Add {wish}\nGrant {wish}",
            "worktree": "change",
            "to": self.rng.choice(["one", "two"]),
        }

    def _recent(self):
        return self.rng.choice(list(self.changes)[-4:] or [None])

    def _about(self, task_id, tool, **arguments):
        for lead in self.leads:
            response = self._call(lead, tool, task_id=task_id, **arguments)
            if not re.search("you did not delegate|this task belongs to", response):
                break
        return response

    def _read_all(self):
        are_idle = [self._read(lead, 1) for lead in self.leads]
        self.check()
        return all(are_idle)

    def _read(self, lead, seconds):
        """Read a lead's tasks, and have their questions answered. Return True if there are none."""
        response = self._call(lead, "status", wait_seconds=seconds)
        for task_id, text in self._reports(response):
            change = self.changes[task_id]
            question = re.search(r"question_id ([\w:-]+)", text)
            if "has not started:" in text and self.rng.random() < 0.5:
                self.cancel(task_id)
            elif "has not started:" in text:
                change.needs = []
                self._call(lead, "answer", question_id=question[1], answer="run")
            elif "The diff, which" in text:
                self._decide(change, question[1], text)
            elif "commit or stash shared" in text:
                self._is_edit_in_the_way = True
        return "You have no" in response

    def _call(self, lead, tool, **arguments):
        response = lead.call(tool, **arguments)
        self._note("response", tool, json.dumps(arguments), json.dumps(response))
        for task_id, text in self._reports(response):
            if task_id not in self.changes:
                self.changes[task_id] = self._unacknowledged.pop(WISH.search(text)[0])
            self._check_report(self.changes[task_id], text)
        return response

    def _reports(self, response):
        return [(self._delegated_as(task_id), text) for task_id, text in _REPORT.findall(response)]

    def _check_report(self, change, text):
        git = self.project.git
        if found := re.search(r"landed in (\S+) as commit (\w+)\.\nChanged files \(\d+\): (.*)", text):
            branch, commit, files = found.groups()
            assert branch == change.target, text
            assert json.loads(files) == git("diff", "--name-only", f"{commit}^", commit).split(), text
            assert "It passed the check" in text, text
            assert ("Approved by" in text) == bool(change.review or change.ask_user), text
            change.commits.add(commit)
        change.commits.update(*(each.split(", ") for each in re.findall(r"which have landed: (.*)\.", text)))
        for commit in change.commits:
            git("merge-base", "--is-ancestor", commit, change.target)

    # The machine

    def kill_lead(self):
        index = self.rng.randrange(2)
        if self.rng.random() < 0.5:
            change = Change(self._branch, [self._wish(None)])
            self._unacknowledged[change.wishes[0]] = change
            self.leads[index].send("delegate", **self._request(change))
            time.sleep(self.rng.uniform(0, 1))
        self.leads[index].kill()
        self.leads[index] = self.team.lead()
        self._read(self.leads[index], 0)

    # The user

    def edit(self):
        self._edits.append(f"user-{next(self._numbers)}")
        with (self.project.path / "shared").open("a") as file:
            file.write(f"{self._edits[-1]}\n")

    def commit(self):
        """Commit the user's lines. Return False if a landing is using git just now."""
        if self._edits and self._git("commit", "--quiet", "-m", "The user's", "--", "shared"):
            self._committed[self._branch] += self._edits
            self._edits = []
        return not self._edits

    def switch(self):
        (other,) = set(BRANCHES) - {self._branch}
        if self._git("switch", "--quiet", other):
            self._branch = other

    def _git(self, *arguments):
        with suppress(subprocess.CalledProcessError):
            self.project.git(*arguments)
            return True
        return False

    def _decide(self, change, question_id, text):
        decision = self.rng.choice(["approve", "approve", "reject"])
        commit = re.search(r", commit (\w+)\)", text)[1]
        with self.project.start("answer", question_id, decision, "--commit", commit) as process:
            self._note("answer", question_id, decision, json.dumps(process.communicate()))
        if decision == "approve":
            change.approved.update(re.findall(r"--- (wish-[\w-]+)", text))
        elif process.returncode == 0:
            change.when_stopped = self._landed(change)
