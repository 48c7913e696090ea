"""Random changes on branches, in uncommitted files and as attempts, beside a user who edits the same file.

As in `change_history`, each request is a wish for a file of that name.
"""

import itertools
import re
import subprocess
from contextlib import suppress
from typing import NamedTuple

from tessera.core.errors import TesseraError
from tessera.core.names import TEAM_QUEUE
from tests.support.team.change_history import AGENT, CHECK, WISH, WORKSPACE
from tests.support.team.team_history import AMPLE_USD, Actions
from tests.support.waiting import until

FILES = "files"
PLACES = {FILES: {"uncommitted": True}, "one": {"branch": "one"}, "two": {"branch": "two"}, "main": {}}


class Change(NamedTuple):
    place: str
    wishes: list[str]
    is_contest: bool


class PlaceHistory(Actions):
    """One history. The user stays on `main`, and approves every attempt."""

    weights = {"delegate": 5, "tell": 2, "edit": 6, "stage": 1, "commit": 1, "approve": 3, "kill": 4}
    victims = ("worker_process work", "worker_process land", "wishing_agent.py")

    def __init__(self, team, rng):
        super().__init__(team, rng)
        self.changes = {}  # by the id of a task, or of its first attempt
        self._numbers = itertools.count(1)
        self._lines = ["first"]  # that the user has written
        self._added = set()  # the wishes that the user has staged
        self.project.commit("shared", "first")
        self._earlier = self.project.git("rev-list", "main").split()
        (team.sessions / "check").write_text(CHECK)
        team.set_up(
            {"name": "wishing", "program": AGENT, "count": 3},
            landing={"check": f"sh {team.sessions}/check", "strategy": "squash", "gates": True},
            workspace=WORKSPACE,
            budgets={"team-agents": {"day_usd": AMPLE_USD}},
        )
        self.project.store.define_queue(TEAM_QUEUE, backoff_base_seconds=0, max_attempts=20)
        self.lead = team.lead()
        self.edit()
        self.delegate(FILES, is_contest=True)
        self.delegate("one", is_contest=True)
        self.delegate(FILES, is_contest=False)

    def check(self):
        lines = self._shared()
        assert set(self._lines) <= set(lines)
        assert all(line in self._lines or WISH.fullmatch(line) for line in lines), lines
        staged = self._wishes(self.project.git("ls-files").split())
        assert staged <= self._added | self._asked("main")

    def settle(self):
        """Let the lead read until it waits for nothing. The user commits if their edit is in the way."""

        def is_idle():
            self.approve()
            status = self._call("status", wait_seconds=1)
            if "commit or stash" in status:
                self.commit()
            self.check()
            return "You have no" in status

        until(is_idle, 600)

    def verify(self):
        """Compare each place with what was asked for."""
        git = self.project.git
        passed = set(re.findall(r"^passed (\w+)", self.log.read_text(), re.MULTILINE))
        assert not re.search("^spoiled", self.log.read_text(), re.MULTILINE)
        on_disk = [path.name for path in self.project.path.iterdir()]
        assert self._wishes(on_disk) == self._asked(FILES) | self._asked("main")
        assert all((self.project.path / wish).read_text() == "granted\n" for wish in self._wishes(on_disk))
        shared = [wish for wish in self._wishes(on_disk) if wish.endswith("shared")]
        assert sorted(self._shared()) == sorted([*self._lines, *shared])
        for branch in {each.place for each in self.changes.values()} - {FILES}:
            inherited = self._added | self._asked("main")
            assert self._asked(branch) <= self._wishes(self.project.files(branch))
            assert self._wishes(self.project.files(branch)) <= self._asked(branch) | inherited
            for line in git("log", "--format=%T %H %s", branch).splitlines():
                tree, commit, subject = line.split(" ", 2)
                is_landing = subject != "The user's" and commit not in self._earlier
                assert not is_landing or tree in passed or commit not in git("rev-list", "-g", branch), line
        for change in (each for each in self.changes.values() if each.is_contest):
            names = on_disk if change.place == FILES else self.project.files(change.place)
            assert sum(name.startswith(f"tried-{change.wishes[0]}-") for name in names) == 1, names

    def _shared(self):
        return (self.project.path / "shared").read_text().splitlines()

    def _wishes(self, names):
        return set(filter(WISH.fullmatch, names))

    def _asked(self, place):
        return {wish for each in self.changes.values() if each.place == place for wish in each.wishes}

    # The lead

    def delegate(self, place=None, *, is_contest=None):
        place = place or self.rng.choice([FILES, *PLACES])
        change = Change(place, [self._wish()], self.rng.random() < 0.2 if is_contest is None else is_contest)
        options = PLACES[place] | ({"attempts": ["wishing"] * 2} if change.is_contest else {})
        text = f"Add {change.wishes[0]}\nGrant {change.wishes[0]}"
        response = self._call("delegate", text=text, worktree="change", review="none", **options)
        self.changes[re.match(r"Delegated as ([\w-]+)", response)[1]] = change

    def tell(self):
        task_id = self.rng.choice([key for key, each in self.changes.items() if not each.is_contest])
        wish = self._wish()
        response = self._call("tell", task_id=task_id, text=f"More\nGrant {wish}")
        if "just finishing" not in response:
            self.changes[task_id].wishes.append(wish)

    def _wish(self):
        return f"wish-{next(self._numbers)}-{self.rng.choice(['plain', 'shared', 'shared', 'broken'])}"

    def _call(self, tool, **arguments):
        response = self.lead.call(tool, **arguments)
        self._note("response", tool, arguments, repr(response))
        return response

    # The user

    def edit(self):
        self._lines.append(f"user-{next(self._numbers)}")
        with (self.project.path / "shared").open("a") as file:
            file.write(f"{self._lines[-1]}\n")

    def stage(self):
        names = [path.name for path in self.project.path.glob("[wt]*-*")]
        self._added |= self._wishes(names)
        self._git("add", "--", "shared", *names)
        return names

    def commit(self):
        self._git("commit", "--quiet", "-m", "The user's", "--", "shared", *self.stage())

    def approve(self):
        for asked in self.project.store.questions(open=True).questions:
            if asked.purpose == "review":
                with suppress(TesseraError):  # its rival has just landed
                    answer = {"commit": asked.subject["commit"], "decision": "approve"}
                    self.project.store.answer(asked.question_id, answer)

    def _git(self, *arguments):
        with suppress(subprocess.CalledProcessError):  # a landing may hold git's locks
            self.project.git(*arguments)
