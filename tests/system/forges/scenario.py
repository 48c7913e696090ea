"""Run `tessera up` in a user's clone until the five issues are done, and check what has happened."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from contextlib import chdir
from typing import NamedTuple

import httpx
from click.testing import CliRunner

import tessera
from tessera.cli.main import main
from tessera.repository.blockers import NEEDS_ANSWER
from tests.repository.forges.proxy import LossyProxy
from tests.repository.forges.serving import Server
from tests.repository.forges.team import Team
from tests.system.agents.homes import Home
from tests.system.agents.scripts import Call, Say, Script, Steps, say
from tests.system.agents.waiting import TIMEOUT_SECONDS
from tests.system.agents.wire import Request
from tests.system.forges import work
from tests.system.forges.work import COLOURS, GREETING, LIMIT, MANUAL, PARSER, TITLES

POLL_SECONDS = 4
BLOCKED = "This task is blocked:"  # a lost response to git can cause this notice
ROUNDS = {GREETING: 2, LIMIT: 2, COLOURS: 2, MANUAL: 1, PARSER: 1}
_SETTINGS = """\
[[agents]]
count = 2
{agents}

[landing]
check = "! grep '<<<<<<<' *.txt"
push = "origin"
strategy = "{strategy}"

[sandbox]
hosts = ["localhost:{agent_port}"]

[forge]
kind = "{kind}"
url = "{url}"
poll_seconds = {poll_seconds}
issues = {{ label = "{label}" }}
pull_requests = {{ merge = {merge} }}
"""


class Prompt(NamedTuple):
    """What an author receives at the start of a turn, including earlier turns of its conversation."""

    task_id: str
    text: str


class Scenario:
    """The token is in the forge's usual variable and in git's credential store, as for many users."""

    def __init__(self, team: Team, proxy: LossyProxy, home: Home) -> None:
        self.team = team
        self.proxy = proxy
        self.home = home
        self.people = work.People(team)
        self.prompts: list[Prompt] = []
        self.reviewed: list[str] = []  # the reviewer's prompts
        self.on_prompt: Callable[[], None] = lambda: None
        self.up: subprocess.Popen[bytes] | None = None
        self._outputs: list[str] = []
        self._agent = Server(self._direct_command)
        self._token = team.tokens["bot"]
        home.model.requests.clear()
        home.model.script_for = self._direct_program
        home.env |= {
            "TESSERA_PORT": "0",
            {"gitea": "GITEA_TOKEN", "github": "GH_ENTERPRISE_TOKEN"}[team.kind]: self._token,
        }
        home.write(
            ".gitconfig", "[user]\nname = bot\nemail = bot@example.org\n[credential]\nhelper = store\n"
        )
        home.write(".git-credentials", f"http://bot:{self._token}@{httpx.URL(proxy.url).netloc.decode()}\n")
        home.run("git", "remote", "add", "origin", f"{proxy.url}.git")
        home.run("git", "fetch", "--quiet")
        home.run("git", "switch", "--quiet", "main")
        work.open_issues(team)

    def close(self) -> None:
        """Stop the command agent's server, and print the team's output for a failed test."""
        print(self.log, *(f"dropped: {request}" for request in self.proxy.dropped), sep="\n")  # noqa: T201
        self._agent.close()

    @property
    def log(self) -> str:
        """The output of every `tessera up`."""
        return "".join(path.read_text() for path in self.home.path.glob("log"))

    def run(self, *, real_agents: bool = False, merge: bool = True, strategy: str = "squash") -> None:
        """Run the team, and restart it whenever it is killed, until every issue has its final status."""
        agents = f'command = "python -I -S agent.py {self._agent.server_port}"'
        settings = _SETTINGS.format(
            agents='program = "claude"\n[review]\nprogram = "codex"' if real_agents else agents,
            agent_port=self._agent.server_port,
            strategy=strategy,
            kind=self.team.kind,
            url=self.proxy.url,
            poll_seconds=POLL_SECONDS,
            label=work.LABEL,
            merge=json.dumps(merge),
        )
        self.home.write("api/swarm.toml", settings)
        self.people.merges = not merge
        progress = None
        deadline = 0.0
        while not self._is_done():
            if self.up is None or self._was_interrupted(self.up):
                self.up = self.home.start("tessera", "up")
            if progress != (progress := (len(self.prompts), self.log.count("landed:"))):
                deadline = time.monotonic() + 3 * TIMEOUT_SECONDS
            assert time.monotonic() < deadline, self.home.run("tessera", "status")
            assert len(self.prompts) < 40, "the agents are sent back endlessly"
            assert NEEDS_ANSWER not in self.log, self.prompts[-1]
            self.people.respond()
            time.sleep(POLL_SECONDS / 2)
        assert self.up is not None
        self.up.terminate()
        self.up.wait(TIMEOUT_SECONDS)

    def _was_interrupted(self, up: subprocess.Popen[bytes]) -> bool:
        """Return True if `up` has exited. It may only be killed, or refuse to start if its fetch is lost."""
        if up.poll() not in (None, -signal.SIGKILL):
            assert self.proxy.dropped
            assert "cannot fetch main from origin" in self.log.rpartition("fetching main from origin")[2]
        return up.returncode is not None

    def _is_done(self) -> bool:
        numbers = (MANUAL, *TITLES)  # the first is likely to be the last
        return all(any("Landed" in body for body in self._bot_comments(number)) for number in numbers)

    def _bot_comments(self, number: int) -> list[str]:
        return [one["body"] for one in self.team.comments(number) if one["user"]["login"] == "bot"]

    def _direct_command(self, request: httpx.Request) -> httpx.Response:
        text = request.content.decode()
        if request.url.path == "/output":
            self._outputs.append(text)
            return httpx.Response(200)
        self.prompts.append(Prompt(request.url.params["task"], text))
        self.on_prompt()
        return httpx.Response(200, text=work.command_for(text, self.home.path))

    def _direct_program(self, request: Request) -> Script:
        text = "\n".join(request.prompts)
        if request.api == "responses":  # Codex
            self.reviewed.append(text)
            return say(
                json.dumps({"review": re.findall(r'"review": "(rv_\w+)"', text)[-1], "decision": "approve"})
            )
        self.prompts.append(Prompt("", text))
        self.on_prompt()

        def script() -> Steps:
            command = work.command_for(text, self.home.path)
            self._outputs.append((yield Call("Bash", {"command": command, "description": "Make the change"})))
            yield Say("Made the change.\nDONE")

        return script

    @property
    def turns(self) -> Counter[int]:
        """The number of an author's turns for each issue."""
        return Counter(work.issue_in(prompt.text) for prompt in self.prompts)

    def verify(self) -> None:
        """Assert that everything has happened, and has happened once."""
        self._verify_forge()
        self._verify_store()
        self._verify_prompts()
        self._verify_secrecy()

    def _verify_forge(self) -> None:
        team = self.team
        pulls = self.team.pulls()
        assert sorted(map(work.issue_of, pulls)) == list(TITLES)
        assert [issue["state"] for issue in team.issues()] == [*["closed"] * 5, "open"]
        assert team.comments(6) == []
        assert {issue: len(heads) for issue, heads in self.people.heads.items()} == ROUNDS
        files = team.files()
        assert {name: text for name, text in files.items() if name.endswith(".txt")} == work.RESULT
        assert files.keys() - work.RESULT == {"agent.py", ".github/workflows/ci.yml"}
        history = team.git("rev-list", "--first-parent", "--reverse", "origin/main").split()
        assert len(history) == 2 + len(pulls)
        places = {}
        for pull in pulls:
            issue = work.issue_of(pull)
            commit = pull["merge_commit_sha"]
            assert pull["merged_at"]
            assert (pull["title"], pull["user"]["login"]) == (TITLES[issue], "bot")
            assert "Made the change." in pull["body"]
            (status,) = (comment for comment in self._bot_comments(issue) if BLOCKED not in comment)
            assert commit[:7] in status
            comments = self._bot_comments(pull["number"])
            assert len(set(comments)) == len(comments), comments
            assert sum(BLOCKED not in comment for comment in comments) <= ROUNDS[issue] - 1, comments
            with chdir(self.home.project):
                env = dict.fromkeys(os.environ) | self.home.env
                verified = CliRunner().invoke(main, ["verify", commit], env=env)
            assert verified.exit_code == 0, verified.output
            places[issue] = history.index(commit)
        assert places[PARSER] < places[MANUAL]

    def _verify_store(self) -> None:
        with tessera.open(str(self.home.project / "tessera.db")) as store:
            changes = [store.code_change(task.task_id) for task in store.find_tasks(queue="tasks").tasks]
            rounds = [(work.issue_in(json.dumps(each.task.brief)), len(each.rounds)) for each in changes]
            assert sorted(rounds) == sorted(ROUNDS.items())
            assert {each.change.ending for each in changes} == {"landed"}
            assert all(question.answered_at for question in store.questions().questions)
            assert store.verify().findings == []

    def _verify_prompts(self) -> None:
        """Each piece of feedback is in one task. Only an interrupted attempt makes an agent see it again."""
        for issue, feedback in (
            (GREETING, work.LOG_END),
            (LIMIT, work.LINE_COMMENT),
            (PARSER, work.TRUSTED_COMMENT),
        ):
            matching = [prompt for prompt in self.prompts if feedback in prompt.text]
            assert {(work.issue_in(text), text.count(feedback)) for _, text in matching} == {(issue, 1)}
            assert len({prompt.task_id for prompt in matching}) == 1
        assert any(
            re.search(rf"limit\.txt\W+(line )?1\b.*{work.LINE_COMMENT}", p.text, re.DOTALL)
            for p in self.prompts
        )
        assert not any(work.LOG_START in prompt.text for prompt in self.prompts)

    def _verify_secrecy(self) -> None:
        requests = [json.dumps(request.document) for request in self.home.model.requests]
        shown = "\n".join([*(prompt.text for prompt in self.prompts), *self._outputs, *requests])
        assert "HOME=" in shown
        assert work.UNTRUSTED not in shown
        assert self._token not in shown
        assert self._token not in json.dumps(self.team.pulls())
        files = (path for path in self.home.path.rglob("*") if path.is_file() and not path.is_symlink())
        assert [path.name for path in files if self._token.encode() in path.read_bytes()] == [
            ".git-credentials"
        ]


MakeScenario = Callable[[str], Scenario]
