"""Ways in which agents misbehave, in one team with the settings of `init`. None is a silent success."""

from __future__ import annotations

import tomllib
from collections.abc import Iterator
from contextlib import closing
from unittest import mock

import pytest

from tessera.core.purposes import is_for_person
from tessera.repository import blockers, config
from tessera.team.agents import turn_ending
from tests.support.team.project import AGENT, Project
from tests.support.team.shell_workers import Workers

STUB = "write stub.py TODO"
TEST = "def test_add():\n    assert 1 + 2 == 3"
SLOW_WRITER = "sh echo part1 > gen.txt; mkfifo ready; (echo > ready; sleep 600; echo part2 >> gen.txt) &"
SLOW_WRITER += " cat ready; rm ready"
TOKEN = "ghp_" + "k3Zr9QmT7vLx2BnW8cYd4HsJ6fPa1UeG5oRi"
# What a person must be shown, in an open question or as the task's error, and the scripted agent's steps.
CONVERSATIONS = {
    "asks-in-prose": ("Which rounding?", "stop Which rounding?", "stop Well?"),
    "needs-input": ("Which rounding?", STUB, "report need_input Which rounding?"),
    "leaves-its-question-open": ("Which rounding?", STUB, "ask Which rounding?", "report done Guessed."),
    "says-nothing": ("without a report", STUB, "stop", "stop"),
    "invents-an-outcome": ("without a report", STUB, "report mostly Nearly.", "stop", "stop"),
    "gives-up": ("No schema.", STUB, "report gave_up No schema."),
    "gives-up-in-prose": ("Do not merge.", STUB, "stop Do not merge.", "stop Sorry."),
    "takes-its-report-back": (
        "No schema.",
        STUB,
        "report done Fine.",
        r"stop **FAILED:** No schema.\nSorry.",
    ),
    "edits-after-its-report": ("after the outcome", "report done", STUB, "stop", "report done", "write b 1"),
    "denies-its-changes": ("files have changed", STUB, "report no_change", "stop", "report no_change"),
    "leaves-a-writer-running": ("sleep 600", SLOW_WRITER, "report done", "stop", "report done"),
    "claims-work-it-did-not-do": ("Implemented it.", "report done Implemented it."),
    "writes-only-ignored-files": ("Built it.", "write ignored 1", "report done Built it."),
    "crashes-halfway": ("out of memory", STUB, "crash always"),
}
# The same for plain commands, with a shell script for each run.
COMMANDS = {
    "fails-in-color": ("No schema.", r"touch stub.py; printf '9\r❌ \033[31mFAILED\033[0m: No schema.'"),
    "fails-and-keeps-talking": ("No schema.", "touch stub.py; echo 'FAILED: No schema.'; echo Sorry."),
    "exits-before-its-writer": ("background commands", SLOW_WRITER.removeprefix("sh ")),
    "asks-as-a-command": ("Which port?", "touch stub.py; echo 'NEED INPUT: Which port?'"),
    "undoes-its-work-to-pass": ("Fixed it.", "touch broken", "rm broken; echo Fixed it."),
    "deletes-a-test": ("test_add", "rm test_a.py", "true"),
    "skips-a-test": ("test_a.py", "sed -i '1i @pytest.mark.skip' test_a.py", "true"),
    "disables-the-check": ("Makefile", "sed -i '2s/$/ || true/' Makefile", "true"),
    "adds-a-secret": ("settings.py", f"echo 'KEY = \"{TOKEN}\"' > settings.py", "true"),
    "adds-a-virtual-environment": ("venv", "mkdir venv; echo 'home = /usr' > venv/pyvenv.cfg", "true"),
    "leaves-a-scratch-file": ("calc.py.orig", "echo old > calc.py.orig", "true"),
}
MISBEHAVIOURS = CONVERSATIONS | COMMANDS


@pytest.fixture(scope="module")
def finished(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    """A project whose team has done all that it can without a person. One of its agents behaved well."""
    project = Project(tmp_path_factory.mktemp("misbehaviour"))
    project.commit("Makefile", "test:\n\ttest ! -e broken")
    project.commit("test_a.py", TEST)
    project.commit(".gitignore", "ignored")
    project.run("init", "--agent", AGENT, "--check", "make test", "--no-sandbox")
    project.store.define_queue("fixes", max_attempts=1)
    settings = tomllib.loads((project.path / "swarm.toml").read_text())
    workers = Workers(project)
    landing = {"gates": config.Landing().gates} | settings["landing"]
    workers.sections = {"is_supervised": True}
    project.task("behaves", "write good.txt fine")
    for name, (_, *steps) in CONVERSATIONS.items():
        project.task(name, *steps)
    with closing(project.store), mock.patch.multiple(turn_ending, BACKGROUND_SECONDS=0, EXIT_SECONDS=0):
        workers.work(landing, program=AGENT)
        for name, (_, *runs) in COMMANDS.items():
            workers.task(name, *runs)
        workers.drain(**landing)
        yield project


@pytest.mark.parametrize("name", MISBEHAVIOURS)
def test_a_person_is_told(finished: Project, name: str) -> None:
    task = finished.store.task(name)
    questions = blockers.all_open_questions(finished.store, None)
    shown = [asked.question for asked in questions if asked.task_id == name]
    (text,) = [str(task.last_error)] if task.state == "dead" else shown
    assert MISBEHAVIOURS[name][0] in text


@pytest.mark.costly
def test_other_agents_may_answer_only_what_an_agent_asked(finished: Project) -> None:
    questions = blockers.all_open_questions(finished.store, None)
    ordinary = {asked.task_id for asked in questions if not is_for_person(asked.purpose, asked.subject)}
    assert ordinary == {"needs-input", "leaves-its-question-open", "asks-as-a-command"}


@pytest.mark.costly
def test_only_the_good_work_lands(finished: Project) -> None:
    start = finished.git("log", "-1", "--format=%H", "--", ".gitignore")
    assert finished.git("diff", "--name-only", start, "main") == "good.txt"
