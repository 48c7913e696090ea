"""A lead chooses the model of a started agent from those that its program lists."""

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.names import TEAM_QUEUE
from tessera.team.started.records import Offer, Startable
from tessera.team.started.starter import select_model
from tests.support.team.project import AGENT
from tests.support.team.started_team import SCRIPTED

OTHER_PROGRAM = f"env SCRIPTED_MODELS=other {AGENT}"
OTHER = {"program": OTHER_PROGRAM, "name": "other"}
CLAUDE = Startable("claude-1", "claude")
OFFER = Offer(models={"default": "Default", "haiku": "Haiku 5.5", "a/big": "Big", "b/big": "Big"})


@pytest.fixture
def log(team):
    return team.sessions / "models"


def models_in(log):
    return [line.split()[0] for line in log.read_text().splitlines()]


@pytest.mark.parametrize("wanted", ["haiku", "Haiku", " Claude Haiku", "haiku 5.5", "claude-haiku-5-5"])
def test_a_model_is_found_by_its_id_or_its_name(wanted):
    assert select_model([CLAUDE], wanted, lambda _: OFFER).model == "haiku"


@pytest.mark.parametrize("wanted", ["hai", "claude-haiku-4-5", "haiku-9", "big", "claude", "-"])
def test_a_similar_or_ambiguous_name_selects_nothing(wanted):
    with pytest.raises(InvalidRequest, match="is not available"):
        select_model([CLAUDE], wanted, lambda _: OFFER)


def test_a_long_list_begins_with_the_similar_models():
    offer = Offer(models={f"p/m{number}": "" for number in range(10_000)} | {"p/haiku-4": ""})
    with pytest.raises(InvalidRequest, match=r"claude: p/haiku-4, p/m0, .* and 9,971 more"):
        select_model([CLAUDE], "haiku", lambda _: offer)


@pytest.mark.costly
def test_a_repair_and_a_follow_up_keep_the_model_and_other_tasks_do_not_get_it(team, project, log):
    team.set_up(landing={"check": "test ! -e broken", "strategy": "squash"})
    lead = team.lead()

    task_id = lead.change("write a a", "break broken", model="Small")

    assert "The model that ran: small (" in lead.result(task_id)
    assert "Model: small" in project.git("log", "-1", "--format=%B")
    lead.call("tell", task_id=task_id, text=f"More\nlog {log}\nwrite b b")
    lead.result(task_id)
    rounds = project.store.tasks(TEAM_QUEUE).tasks
    assert [job.model for each in rounds for job in project.store.jobs(each.task_id).jobs] == ["small"] * 3
    lead.ask(f"log {log}")
    assert models_in(log) == ["small", "scripted"]


@pytest.mark.costly
def test_a_model_selects_its_program_and_a_move_drops_it_openly(team, project, log):
    team.set_up(OTHER, SCRIPTED)
    project.env["SCRIPTED_EVERY_TURN"] = f"log {log}"
    lead = team.lead()

    task_id = lead.start(model="large")
    lead.result(task_id)
    lead.call("tell", task_id=task_id, text="Again")
    lead.result(task_id)
    moved = lead.call("tell", task_id=task_id, text="Once more", to="other")

    assert "The model large is not available there" in moved
    assert "The model that ran: other (env). You chose large." in lead.result(task_id)
    assert models_in(log) == ["large", "large", "other"]


@pytest.mark.costly
def test_a_fallback_to_another_program_uses_its_own_model(team, project, log):
    team.set_up({**SCRIPTED, "fallback": [{"program": OTHER_PROGRAM}]})
    lead = team.lead()

    result = lead.result(lead.start(f"log {log}", "with small fail It broke", model="small"))

    assert "The model that ran: other (env). You chose small." in result
    assert models_in(log) == ["small", "other"]


@pytest.mark.costly
def test_refusals_say_what_each_agent_offers_and_add_no_task(team, project):
    fixed = {**SCRIPTED, "name": "fixed", "model": "large"}
    team.set_up(fixed, OTHER, {"command": "true", "name": "script"})
    lead = team.lead()

    refusal = lead.error("delegate", text="Look", worktree="read", model="small")

    assert "fixed: the user's swarm.toml sets its model to large, which cannot be overridden" in refusal
    assert "\nother: other\nscript: it is a command, which has no models" in refusal
    assert "cannot be overridden" in lead.error(
        "delegate", text="Look", worktree="read", model="other", to="fixed"
    )
    assert "pass it as delegate's `model`" in lead.error("delegate", text="Look", worktree="read", to="haiku")
    assert "Set worktree" in lead.error("delegate", text="Look", model="large")
    assert not project.store.tasks(TEAM_QUEUE).tasks
    assert not project.worktrees()
    assert lead.ask("with large say Fixed.", model="large") == "Fixed."


@pytest.mark.costly
def test_a_model_that_the_user_sets_later_is_not_overridden(team):
    team.set_up()
    lead = team.lead()
    task_id = lead.start(model="small")
    lead.result(task_id)
    team.end_supervisor()
    team.set_up({**SCRIPTED, "model": "large"})

    lead.call("tell", task_id=task_id, text="Again")

    assert "the model small cannot be used, because swarm.toml" in lead.result(task_id)
    lead.call("tell", task_id=task_id, text="Again\nwith large say Large.", to="scripted")
    assert "> Large." in lead.result(task_id)


def test_a_refusal_has_the_programs_descriptions():
    offer = Offer(models={"luna": "Luna"}, descriptions={"luna": "Fast and affordable"})

    with pytest.raises(InvalidRequest, match=r"\ncodex: luna \(Fast and affordable\)"):
        select_model([Startable("codex-2", "codex")], "mini", lambda _: offer)
