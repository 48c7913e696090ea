"""A release's questions and approvals keep their meaning when they are upgraded or imported."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

import tessera
from tessera import Tessera
from tessera.repository.permissions.rules import Request
from tessera.team.agents import permissions
from tessera.team.agents.permissions import Approvals
from tessera.testing import World
from tessera.testing.postgres import database
from tests.system.cloudflare.databases import Databases
from tests.system.released.fixtures import HERE, unpack
from tests.system.released.questions import scenario

SUBJECTS = {  # by purpose, which is also the id of the task that asks
    "budget": {"scope": "task", "exceeded": "5.00", "unit": "USD"},
    "review": {"tasks": "a b", "commit": "c1", "diff": "d1"},
    "acceptance": {"task": "a"},
    "dependency": {"task": "land:a"},
    "problem": {"kind": "idle", "seconds": "600"},
    "pull_request": {},
    "closed_issues": {},
    "general": {},
}


@pytest.fixture(params=["upgraded", "sqlite", "postgres", "d1"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Tessera]:
    """The release's store, or a new store on an engine that has imported the release's export."""
    unpack(HERE / "questions/ce57eb98.tar.xz", tmp_path)
    with ExitStack() as stack:
        url = str(tmp_path / ("store.db" if request.param == "upgraded" else "new.db"))
        if request.param == "postgres":
            url = stack.enter_context(database(request.getfixturevalue("postgres")))
        elif request.param == "d1":
            (url,) = stack.enter_context(Databases(1)).urls
        store = stack.enter_context(tessera.open(url, runtime=World().runtime()))
        if request.param != "upgraded":
            store.import_lines(json.loads((tmp_path / "export.json").read_text()))
        yield store


def check_meanings(store: Tessera) -> None:
    asked = {each.task_id: (each.purpose, each.subject) for each in store.questions(open=True).questions}
    assert asked.pop("a") == ("permission", scenario.OPEN.subject)
    assert asked == {purpose: (purpose, subject) for purpose, subject in SUBJECTS.items()}
    decisions = map(Approvals(store, "a").decision, [*scenario.ANSWERS, Request("execute", "make")])
    assert list(decisions) == ["allow", "refuse", "allow", "allow", "allow", None]
    assert [each.subject for each in permissions.standing_approvals(store)] == [scenario.STANDING.subject]
    assert scenario.landing_outcomes(store, "a") == [None, None]
    assert None not in scenario.landing_outcomes(store, "a", "another.toml")
    assert [note.kind for note in store.notes("a").notes] == ["revocation", "message", "issue_closed"]
    (withdrawn,) = store.questions(queue="agent-limits").questions
    assert withdrawn.subject == {"scope": "queue", "queue": "q", "exceeded": "10.00", "unit": "USD"}
    assert (withdrawn.answer, bool(withdrawn.withdrawn_at)) == (None, True)
    store.resume("a", "allow")
    assert Approvals(store, "a").decision(scenario.OPEN) == "allow"


@pytest.mark.costly
def test_questions_and_approvals_keep_their_meaning(store: Tessera, tmp_path: Path) -> None:
    with tessera.open(str(tmp_path / "copy.db"), runtime=World().runtime()) as copy:
        copy.import_lines(store.export())
        check_meanings(copy)
    check_meanings(store)
