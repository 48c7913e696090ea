"""Random histories of people's actions on the forge, with restarts, a fresh clone and lost responses."""

from __future__ import annotations

import random
import re
from collections import Counter
from contextlib import closing, suppress

import pytest

from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes
from tessera.landing.dependencies import task_status
from tessera.repository.checks.checker import Checker
from tessera.repository.forges.model import ForgeUnavailable
from tessera.team.agents.committing import results
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.proxy import LossyProxy
from tests.support.long_runs import cases
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.project import Project
from tests.support.team.shell_workers import QUEUE

LABEL = "agents"
ISSUES = (1, 2)
ACTIONS = (18, 6)  # before and after the move to a fresh clone
STAGES = ((results, "finish"), (results, "submission"), (Checker, "run"))  # people also write during these
# Records its prompt, and only replies to an approval that says "fine".
AGENT = """\
prompt=$(cat)
printf '%s\\n%s\\0' "$TESSERA_TASK_ID $(git branch --show-current)" "$prompt" >> {prompts}
case $prompt in *"needs a response"*" is fine"*) exit ;; esac
rm -f broken
echo "$TESSERA_TASK_ID" >> "file-${{TESSERA_TASK_ID##*-}}"
"""


class History(ForgeWorkers):
    """A team that restarts between all steps, and the people around it.

    The check records each tree that it passes, and fails while there is a file called `broken`.
    """

    def __init__(self, project, team, proxy, seed):
        super().__init__(project, team)
        self.random = random.Random(seed)
        self.proxy = proxy
        self.url = proxy.url
        self.store = project.store
        self.checked = project.path.with_name("checked")
        self.prompt_file = project.path.with_name("prompts")
        self.prompt_file.touch()
        self.words = {}  # each trusted text's thread, and the number of comments that preceded it
        self.after_landing = set()  # those of the places in `words` whose issue awaited its next task
        self.foreign = set()  # the pull requests of the first clone, after the move
        self.is_quiet = True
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
        super()._work({"command": AGENT.format(prompts=self.prompt_file)}, landing)

    def _make_due(self, phase):
        """Also end long delays, so that a lost response does not stall the history."""
        if phase is Phase.WORKING or self.proxy.dropped:
            self.store.edit_tasks(self._ready(phase), delay_seconds=0)
        return super()._make_due(phase)

    def _after_request(self, request):
        """Whenever Tessera has written to a pull request, check the invariants."""
        self.seconds += 1
        if re.match(r"POST .*/pulls$", request) and max(self.open_counts().values()) > 1:
            self.violations.append(f"a second pull request was opened: {self.open_counts()}")
        if merge := re.match(r"PUT .*/pulls/(\d+)/merge", request):
            threads = (int(merge[1]), issue_of(self.team.pull(merge[1])))
            unread = [word for word in self.unread() if self.words[word][0] in threads]
            self.violations += [f"merged without {word}" for word in unread]

    def status_of(self, number):
        """Return the status of an issue's latest task, or None."""
        tasks = task_status.of_queue(self.store, QUEUE, with_replaced=True)
        own = [task for task in tasks if re.search(rf"-issue-{number}\b", task.change_id)]
        return own[-1].status if own else None

    def unread(self):
        return [word for word in self.words if word not in self.prompt_file.read_text()]

    def write(self):
        """Comment on an issue that has a task, or approve a pull request. A stranger does the same."""
        team = self.team
        issues = [each for each in team.issues() if is_wanted(each)]
        threads = [each["number"] for each in (*issues, *team.pulls("open"))]
        if self.is_quiet or not threads or self.random.random() < 0.6:
            return
        number = self.random.choice(threads)
        word = f"[word {len(self.words)}]"
        self.words[word] = number, len(team.comments(number))
        if self.status_of(number) == "landed":
            self.after_landing.add(self.words[word])
        self.log.append((word, number))
        for by, text in (("outsider", "EVIL"), ("maintainer", f"> EVIL\n\n{word}")):
            self.seconds += 1
            if number in ISSUES:
                team.comment(number, text, by=by)
            else:
                team.review(number, "approved", text + self.random.choice(["", " is fine"]), by=by)

    def interrupted(self, function):
        """Return `function`, before which people may write and the poller may run."""

        def wrapper(*arguments, **options):
            count = len(self.words)
            self.write()
            if len(self.words) > count and self.random.random() < 0.5:
                with suppress(ForgeUnavailable):
                    self.poll()
            return function(*arguments, **options)

        return wrapper

    def live(self, actions):
        """Let people act while responses get lost, then let the team catch up, and verify the result."""
        self.is_quiet = False
        self.proxy.drop_randomly(self.random.randrange(1_000), reads=0.01, writes=0.15)
        for _ in range(actions):
            self.act()
            self.write()
            for _ in range(self.random.choice([0, 1, 1, 2])):
                self.log.append("step")
                with suppress(ForgeUnavailable):
                    self.step()
        self.is_quiet = True
        self.settle()
        self.verify()

    def move_to(self, project):
        """Also assert that no issue with an open pull request is paid for again."""
        super().move_to(project)
        self.log.append("fresh clone")
        self.store = project.store
        self.foreign = {pull["number"] for pull in self.team.pulls()}
        self.words = dict.fromkeys(self.words, (0, 0))  # these were verified
        self.prompt_file.write_text("")
        taken = self.open_counts()
        self.settle()
        assert not any(task.brief["forge_issue"]["number"] in taken for task in self.store.tasks(QUEUE).tasks)

    def open_counts(self):
        return Counter(map(issue_of, self.team.pulls("open")))

    def act(self):
        """Perform one random action that is possible now."""
        team = self.team
        pulls = [
            each for each in team.pulls() if each["state"] == "open" or each["number"] not in self.foreign
        ]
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
            assert len(states) < 40, "the team does not settle"
            self.step()
            self.proxy.dropped.clear()
            tasks = [
                (each.task.task_id, each.task.state, each.change) for each in all_changes(self.store, QUEUE)
            ]
            states.append((tasks, [(pull["state"], pull["head"]["sha"]) for pull in self.team.pulls()]))
        assert max(self.open_counts().values(), default=0) <= 1

    def verify(self):
        """Assert that the store agrees with the forge, and that Tessera merged only what was checked."""
        team = self.team
        tasks = task_status.of_queue(self.store, QUEUE, with_replaced=True)
        statuses = {task.change_id: task.status for task in tasks}
        team.fetch()
        for pull in (each for each in team.pulls() if each["number"] not in self.foreign):
            expected = {"open": ("waiting",), "closed": ("failed", "rejected", "cancelled", "replaced")}[
                pull["state"]
            ]
            status = statuses[re.search(r"project\d+-issue-[\d.]*\d", pull["body"])[0]]
            assert status in (("landed",) if pull["merged_at"] else expected), pull["number"]
            if pull["merged_at"] and team.pull(pull["number"])["merged_by"]["login"] == "bot":
                assert pull["head"]["sha"] in self.green
                assert (
                    team.git("rev-parse", f"{pull['merge_commit_sha']}^{{tree}}") in self.checked.read_text()
                )
        taken = {issue_of(pull) for pull in team.pulls("open") if pull["number"] in self.foreign}
        for issue in map(team.issue, ISSUES):
            if is_wanted(issue) and issue["number"] not in taken:
                assert self.status_of(issue["number"]) in ("waiting", "failed", "rejected")
        assert self.violations == []
        assert [word for word in self.unread() if not self._is_explained(*self.words[word])] == []
        self._verify_prompts()

    def _is_explained(self, number, position):
        """Return True if a thread shows why no agent has read what was written at `position`."""
        if not number or number in self.foreign:
            return True
        posts = [each["body"] for each in self.team.comments(number)]
        if any(post.startswith("<!-- tessera:unread") for post in posts[position:]):
            return True
        if number not in ISSUES:
            pull = self.team.pull(number)
            return pull["state"] == "closed" and not pull["merged_at"]
        issue = self.team.issue(number)
        if not self.store.find_tasks(
            id_prefix=f"{self.team.repository.partition('/')[2]}-issue-{number}"
        ).tasks:
            return any("No second task" in post for post in posts) or not is_wanted(issue)
        was_stopped = any("Stopped, because" in post for post in posts)
        return not is_wanted(issue) and (was_stopped or (number, position) in self.after_landing)

    def _verify_prompts(self):
        """A new conversation needs the issue's earlier comments too, but none may start a second round."""
        seen = {}
        approvals = Counter()
        for prompt in filter(None, self.prompt_file.read_text().split("\0")):
            task_id, branch = prompt.partition("\n")[0].split()  # each round has its own branch
            words = re.findall(r"\[word \d+]", prompt)
            assert ("EVIL" in prompt, len(words)) == (False, len(set(words))), prompt
            current = re.sub(r"# Earlier findings.*(\n+(- |  ).*)*", "", prompt)
            on_pulls = (word for word in words if word in current and self.words[word][0] > max(ISSUES))
            approvals.update({(word, branch) for word in on_pulls})
            texts = {*words, *re.findall(r"Version \d+", prompt)}
            earlier = seen.setdefault(self.store.code_change(task_id).change.change_id, set())
            assert texts - earlier or "new since your work" not in prompt, prompt
            earlier |= texts
        assert len(approvals) == len({word for word, _ in approvals})


def is_wanted(issue):
    return issue["state"] == "open" and bool(issue["labels"])


def issue_of(pull):
    return int(re.findall(r"^Closes #(\d+)", pull["body"], re.MULTILINE)[0])


@cases("seed", 19, *range(1, 19), *range(20, 41))
def test_the_store_ends_up_agreeing_with_the_forge(project, make_team, seed, tmp_path, monkeypatch):
    team = make_team("github", protected=False)
    clone = Project(tmp_path / "clone")
    with closing(LossyProxy(team)) as proxy, closing(clone.store):
        history = History(project, team, proxy, seed)
        for owner, name in STAGES:
            monkeypatch.setattr(owner, name, history.interrupted(getattr(owner, name)))
        try:
            history.settle()
            history.live(ACTIONS[0])
            if seed % 2:
                history.move_to(clone)
            history.live(ACTIONS[1])
            history.pass_ci()
            history.settle()
            history.verify()
        except AssertionError as error:
            pytest.fail(f"{error}\n{history.log}\n" + "\n".join(history.messages))
