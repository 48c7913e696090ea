"""Random histories of changes, after each step of which every interface must tell the same story as git.

The team, the lead's tools and the web UI are real processes, and are used only as a user would. Each request
is a wish for a file of that name. The last word of a wish is its trouble: `broken` fails the check until the
agent has been told so, and the agent gives up on `hopeless` until the user has retried it.
"""

import itertools
import json
import re
import time
from contextlib import suppress
from dataclasses import dataclass, field

import psutil

from tests.support.waiting import until

QUEUE = "team-agents"
AGENT = """\
prompt=$(cat)
for wish in $(echo "$prompt" | grep -o 'Grant wish-[0-9]*-[a-z]*' | cut -c7-); do
  case $wish in
    *hopeless) test -e "$SCRIPTED_SESSIONS/$wish" || exit 1; echo granted > $wish;;
    *broken) if test -e $wish; then echo granted; else echo flawed; fi > new; mv new $wish;;
    *) echo granted > $wish;;
  esac
done
sleep 0.3
echo DONE
"""
CHECK = "sleep 0.3; ! grep -ls flawed wish-*"
WEIGHTS = {"delegate": 5, "answer": 3, "tell": 3, "cancel": 2, "retry": 3, "pick": 3, "revert": 2, "crash": 2}
LANDED, MISSING, FAILED, STOPPED, OPEN = (
    "landed",
    "no longer in the branch",
    "failed",
    "stopped",
    "unfinished",
)
# How each interface words a verdict. Anything else means that the change is unfinished.
SHOW = {
    LANDED: r"done \(landed\)",
    MISSING: r"done \(not in branch\)",
    FAILED: "failed$",
    STOPPED: r"cancelled|failed \(",
}
STATUS = {
    LANDED: "landed",
    MISSING: "not in the target",
    FAILED: "failed",
    STOPPED: "cancelled|rejected|dismissed",
}
LEAD = {
    LANDED: r"[^\n]*done by.*It has landed in main",
    MISSING: r"[^\n]*done by.*It is no longer in main",
    FAILED: r"[^\n]*\| failed,",
    STOPPED: r"[^\n]*\| was (cancelled|rejected|dropped)",
}
PAGE = {LANDED: "Landed", MISSING: "Not in branch", FAILED: "Failed", STOPPED: "Cancelled|Rejected"}


@dataclass
class Change:
    """What the user knows about a change."""

    wishes: list[str]  # only those that were acknowledged
    rivals: list[str] = field(default_factory=list)
    needs: list[str] = field(default_factory=list)
    needs_approval: bool = False
    is_followed_up: bool = False
    may_have_landed: bool = False  # its cancellation said so
    approved_at: int | None = None  # the number of the step


def verdict_in(text, wording):
    return next((verdict for verdict, words in wording.items() if re.match(words, text, re.DOTALL)), OPEN)


class Team:
    """One team, lead and web UI for any number of histories."""

    def __init__(self, team, cli):
        self.team = team
        self.project = team.project
        self.cli = cli
        self.numbers = itertools.count(1)
        agent = team.sessions / "agent"
        agent.write_text(AGENT)
        team.set_up(
            {"name": "shell", "command": f"sh {agent}", "count": 2},
            landing={"check": CHECK, "strategy": "squash"},
        )
        self.project.git("add", "--all")  # git reverts only in a clean checkout
        self.project.git("commit", "--quiet", "--message", "The user's")
        self.project.store.define_queue(QUEUE, backoff_base_seconds=0, max_attempts=3)
        self.lead = team.lead()
        self.web_ui = team.web_ui()


class History:
    """One history. `steps` has what was done, for the report of a failure."""

    def __init__(self, team, rng):
        self.steps = []
        self._team = team
        self._store = team.project.store
        self._git = team.project.git
        self._rng = rng
        self._changes = {}  # by the id that the user was given
        self._agreed = set()

    def play(self, steps):
        self.delegate()
        while len(self.steps) < steps:
            (action,) = self._rng.choices(list(WEIGHTS), list(WEIGHTS.values()))
            if self._rng.random() < 0.5:
                until(self._is_at_rest, 120)
            else:
                time.sleep(self._rng.uniform(0, 1))  # the random moment is the test's input
            done = len(self.steps)
            getattr(self, action)()
            if len(self.steps) > done:
                until(self._compare, 120)
        until(self._settle, 240)
        until(self._compare, 120)
        self._verify()

    # The steps

    def delegate(self):
        rng = self._rng
        wish = self._wish(rng.choice(["plain", "plain", "broken", "hopeless"]))
        options = rng.choice([{}, {"ask_user": True}, {"attempts": ["shell", "shell"]}])
        needs = self._choose(lambda _, change: not change.rivals) if rng.random() < 0.3 else None
        options = options | ({"needs": [needs]} if needs else {})
        response = self._team.lead.call("delegate", text=f"Add\nGrant {wish}", worktree="change", **options)
        task_ids = re.search(r"elegated as (.+)\.", response)[1].split(", ")
        self.steps.append(("delegate", wish, options, task_ids))
        for task_id in task_ids:
            rivals = [other for other in task_ids if other != task_id]
            asks = bool(rivals or options.get("ask_user"))
            self._changes[task_id] = Change([wish], rivals, options.get("needs", []), asks)

    def answer(self):
        if task_id := self._choose(lambda task_id, change: not change.rivals and self._review(task_id)):
            self._decide(task_id, self._rng.choice(["approve", "approve", "request-changes", "reject"]))

    def pick(self):
        if task_id := self._choose(lambda task_id, change: change.rivals and self._review(task_id)):
            self._decide(task_id, "approve")

    def tell(self):
        reverted = self._reverted()
        task_id = self._choose(lambda each, change: not (change.is_followed_up or each in reverted))
        if not task_id:
            return
        change = self._changes[task_id]
        wish = self._wish("plain")
        response = self._team.lead.call("tell", task_id=task_id, text=f"Also\nGrant {wish}")
        self.steps.append(("tell", task_id, wish, response))
        if response.startswith("{"):
            return
        if follow_up := self._store.code_change(task_id).change.followed_by:
            assert follow_up in response
            change.is_followed_up = True
            self._changes[follow_up] = Change([wish], needs_approval=change.needs_approval)
        else:
            change.wishes.append(wish)
            change.approved_at = None

    def cancel(self):
        if task_id := self._choose(lambda each, _: self._verdict_of_task(each) == OPEN):
            _, output = self._run("cancel", task_id, "--reason", "Not now")
            self.steps.append(("cancel", task_id, output))
            self._changes[task_id].may_have_landed |= "may already have landed" in output

    def retry(self):
        if task_id := self._choose(lambda each, _: self._verdict_of_task(each) in (FAILED, STOPPED)):
            (self._team.team.sessions / self._changes[task_id].wishes[0]).touch()
            self.steps.append(("retry", task_id, self._run("retry", task_id)))

    def revert(self):
        """Revert a landed change, while the merge worker does not use the checkout."""
        until(self._is_at_rest, 120)
        reverted = self._reverted()
        commits = self._commits()
        task_id = self._choose(
            lambda each, change: each in commits and not (each in reverted or change.is_followed_up)
        )
        if task_id:
            self._git("revert", "--no-edit", commits[task_id][0])
            self.steps.append(("revert", task_id))

    def crash(self):
        team = self._team.team
        with suppress(psutil.Error, AttributeError):  # the supervisor has exited
            if victims := [*team.workers("work"), *team.workers("land"), team.supervisor()]:
                victim = self._rng.choice(victims)
                self.steps.append(("crash", victim.cmdline()[-1]))
                victim.kill()

    # What must hold

    def _compare(self):
        """Assert that all interfaces agree. Return False if a change has ended while they were read."""
        before = self._moment()
        task_ids = [each for each in self._changes if (each, before[each]) not in self._agreed]
        report = json.loads(self._team.cli.run("status", "--json"))["report"]["tasks"]
        statuses = {row["task_id"]: row["status"] for row in report}
        stories = {task_id: self._story(task_id, statuses) for task_id in task_ids}
        commits = self._commits()
        if self._moment() != before:
            return False
        for task_id, (is_delivered, verdicts) in stories.items():
            _, verdict, is_reverted = before[task_id]
            expected = MISSING if verdict == LANDED and is_reverted else verdict
            assert verdicts == dict.fromkeys(verdicts, expected), task_id
            assert is_delivered == (verdict == LANDED), task_id
            if verdict != OPEN and not self._changes[task_id].may_have_landed:
                assert len(commits.get(task_id, ())) == (verdict == LANDED), task_id
            if verdict != OPEN:
                self._agreed.add((task_id, before[task_id]))
        return True

    def _story(self, task_id, statuses):
        """Return whether `tasks wait` succeeds, and the verdict of each of the other interfaces."""
        shown = self._run("tasks", "show", task_id)[1]
        page = self._team.web_ui.get(f"/admin/team/tasks/{task_id}").text
        verdicts = {
            "tasks show": verdict_in(re.search(r"^\S+: (.*)", shown, re.MULTILINE)[1], SHOW),
            "status": verdict_in(statuses[task_id], STATUS),
            "lead": verdict_in(self._team.lead.call("status", task_id=task_id, wait_seconds=0), LEAD),
            "web UI": verdict_in(re.search(r"View job\s+(?:Add|Also)\s+(.*)", page)[1], PAGE),
        }
        return self._run("tasks", "wait", task_id, "--timeout", "0")[0] == 0, verdicts

    def _verify(self):
        """Compare the files that have landed with what was asked for and approved."""
        commits = self._commits()
        order = self._git("rev-list", "--reverse", "main").split()
        for task_id, change in self._changes.items():
            for commit in commits.get(task_id, ()):
                for wish in change.wishes:
                    assert self._git("show", f"{commit}:{wish}") == "granted", task_id
                assert change.approved_at is not None or not change.needs_approval, task_id
                assert not any(rival in commits for rival in change.rivals), task_id
                for needed in change.needs:
                    assert order.index(commits[needed][0]) < order.index(commit), task_id
        assert self._team.project.status() == []

    def _settle(self):
        """Approve one attempt of each change, and give up on what is blocked. Return True once all end."""
        unfinished = [each for each in self._changes if self._verdict_of_task(each) == OPEN]
        for task_id in unfinished:
            rivals = (self._changes[rival] for rival in self._changes[task_id].rivals if rival in unfinished)
            if self._review(task_id):
                if not any(rival.approved_at for rival in rivals) or self._is_at_rest():
                    self._decide(task_id, "approve")
            elif self._questions(task_id):
                self._run("cancel", task_id, "--reason", "Blocked")
        self._keep_team_working()
        return not unfinished

    def _keep_team_working(self):
        """Ask as a waiting lead does, which restarts a supervisor. Let it continue after many failures."""
        self._team.lead.call("status", wait_seconds=0)
        for asked in self._store.questions(open=True).questions:
            if asked.purpose == "failures":
                self._run("answer", asked.question_id, '"allow"')

    # Reading and acting

    def _moment(self):
        reverted = self._reverted()
        tasks = {task_id: self._store.task(task_id, follow=True) for task_id in self._changes}
        return {each: (task.task_id, _verdict_of(task), each in reverted) for each, task in tasks.items()}

    def _verdict_of_task(self, task_id):
        return _verdict_of(self._store.task(task_id, follow=True))

    def _is_at_rest(self):
        """Return True if every change has ended, or waits for the user or for another change."""
        self._keep_team_working()
        tasks = (self._store.task(task_id, follow=True) for task_id in self._changes)
        return all(task.state not in ("ready", "leased") or self._questions(task.task_id) for task in tasks)

    def _questions(self, task_id):
        return self._store.questions(self._store.task(task_id, follow=True).task_id, open=True).questions

    def _review(self, task_id):
        return next((asked for asked in self._questions(task_id) if asked.purpose == "review"), None)

    def _decide(self, task_id, decision):
        if asked := self._review(task_id):
            commit = asked.subject["commit"]
            code, output = self._run("answer", task_id, decision, "--commit", commit, "-m", "Look again.")
            self.steps.append((decision, task_id, output))
            if code == 0:
                self._changes[task_id].approved_at = len(self.steps) if decision == "approve" else None

    def _commits(self):
        """Return the commits on the branch by the task that their trailer names."""
        commits = {}
        for line in self._git("log", "--format=%H %(trailers:key=Task,valueonly)", "main").splitlines():
            commit, _, task_id = line.partition(" ")
            commits.setdefault(task_id, []).append(commit)
        return commits

    def _reverted(self):
        undone = set(re.findall(r"This reverts commit (\w+)", self._git("log", "--format=%B", "main")))
        return {task_id for task_id, commits in self._commits().items() if undone.intersection(commits)}

    def _choose(self, is_suitable):
        suitable = [task_id for task_id, change in self._changes.items() if is_suitable(task_id, change)]
        return self._rng.choice(suitable) if suitable else None

    def _wish(self, trouble):
        return f"wish-{next(self._team.numbers)}-{trouble}"

    def _run(self, *args):
        """Run a command, and return its exit code and its output."""
        return self._team.cli.attempt(*args)


def _verdict_of(task):
    if task.state == "dead":
        return FAILED if task.cancel_reason is None else STOPPED
    return {"done": LANDED, "cancelled": STOPPED}.get(task.state, OPEN)
