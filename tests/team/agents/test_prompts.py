"""Each round's prompt and worktree give the agent what it needs."""

from __future__ import annotations

import pytest

from tessera.changes.assignments import ASSIGNMENT
from tessera.changes.change import RETURNED
from tessera.core.names import CALL_KIND
from tessera.plans.identity import SOURCE
from tests.support.team.agent_dialogue import answer, prompts
from tests.support.team.project import AGENT, Project
from tests.support.team.shell_workers import QUEUE, Workers

pytestmark = pytest.mark.costly


def test_later_rounds_get_earlier_answers_and_summaries(project: Project, workers: Workers) -> None:
    rounds = [f"echo {number} > port; echo Summary {number}." for number in range(3)]
    workers.task("a", "echo NEED INPUT: Which port?", *rounds)
    workers.work()
    answer(project, "a", "Use 8080.")
    for other in "xy":
        workers.work()
        project.commit("port", other)
        workers.land()
    workers.work()
    for text in ("Which port?", "Use 8080.", "Summary 0.", "Summary 1.", "# This attempt"):
        assert workers.prompts("a")[3].count(text) == 1


@pytest.mark.parametrize("step", ["ask Which?", "report need_input Which?"])
def test_the_agent_hears_that_an_agent_answered(project: Project, workers: Workers, step: str) -> None:
    project.task("a", step, "stop", "write b 1")
    workers.work(program=AGENT)
    (asked,) = project.store.questions("a").questions
    project.store.answer(asked.question_id, "That one.", worker="pc.api-claude-1")
    workers.work(program=AGENT)

    heard = "\n".join(prompts(project, "a"))
    assert 'The AI agent pc.api-claude-1 has answered: "That one."' in heard
    assert "A person has" not in heard


def test_a_new_conversation_hears_who_answered(project: Project, workers: Workers) -> None:
    workers.task("a", "echo NEED INPUT: Which port?", "touch b")
    workers.work()
    (asked,) = project.store.questions("a").questions
    project.store.answer(asked.question_id, "8080", worker="ann (MCP)")
    workers.work()

    assert "Answer: 8080\n  From: ann (MCP), an AI agent." in workers.prompts("a")[1]


def test_a_read_only_run_starts_at_the_commit_of_the_work(project: Project, workers: Workers) -> None:
    workers.task("a", "echo mine > README")
    workers.work()
    work = {name: project.round_outputs("a")[0][name] for name in ("branch", "commit", "base")}
    project.commit("README", "conflicting")
    steps = f"> sh test $(git rev-parse HEAD) = {work['commit']}\n> write scratch 1\n> report no_change Fine."
    brief = {"prompt": steps, ASSIGNMENT: {"is_read_only": True, "after": work}}
    project.store.enqueue(queue=QUEUE, kind=CALL_KIND, brief=brief, task_id="review", title="Review")

    workers.work({"gates": True}, program=AGENT)

    assert [(each["answer"], each["branch"]) for each in project.outputs("review")] == [("Fine.", None)]
    (prompt,) = prompts(project, "review")
    assert f"git diff {work['base'][:12]}..HEAD" in prompt
    assert not [word for word in ("Resolve", "`split`", "commit message") if word in prompt]
    assert project.branches() == ["main", work["branch"]]


def test_the_first_prompt_has_other_tasks_and_one_way_to_ask(project: Project, workers: Workers) -> None:
    project.task("running")
    project.store.claim(QUEUE, "other")
    project.task("first", "write a 1")
    brief = {"do": "Add tax\n\nDetails.", SOURCE: {}}
    project.store.enqueue(queue=QUEUE, kind="code", brief=brief, task_id="a", title="Add tax")
    workers.workspace = {"setup": "true"}

    workers.work({"check": "make", "gates": True}, program=AGENT)

    assert "- Add tax (queued)" in prompts(project, "first")[0]
    prompt = prompts(project, "a")[0]
    assert "- Do running (running)\n- Do first (not merged yet)" in prompt
    for text in ("Add tax", "has already run", "Run the check", "`need_input`", "Decide details"):
        assert prompt.count(text) == 1
    assert not [text for text in ("`ask`", "`park`", "work alone") if text in prompt]


def test_a_command_also_gets_the_other_tasks(workers: Workers) -> None:
    for name in "ab":
        workers.task(name, "true")
    workers.work()
    assert "- Do b (queued)" in workers.prompts("a")[0]


@pytest.mark.parametrize(
    "work", ["true", "touch a", "touch a; git add a; git commit -m a", "touch a; git stash -u"]
)
def test_only_an_untouched_worktree_is_updated_after_an_answer(
    project: Project, workers: Workers, work: str
) -> None:
    workers.workspace = {"setup": "cp README installed"}
    project.task("a", f"sh {work}", "report need_input Which?", "stop", "sh cp installed b")
    workers.work(program=AGENT)
    project.commit("README", "newer")
    answer(project, "a", "That one.")

    workers.work(program=AGENT)

    (output,) = project.round_outputs("a")
    assert "README" not in output["files"]
    assert (
        ("+newer" in output["diff"]) == ("while you waited" in str(prompts(project, "a"))) == (work == "true")
    )


@pytest.mark.parametrize("file", ["README", "untracked.md"])
def test_the_prompt_says_if_the_plan_is_missing(project: Project, workers: Workers, file: str) -> None:
    source = {"id": "a", "file": file, "title": "", "section": ""}
    project.store.enqueue(queue=QUEUE, kind="code", brief={"do": "Add", SOURCE: source}, task_id="a")
    workers.scripts("a", "true")
    workers.work()
    assert ("do not look for it" in workers.prompts("a")[0]) == (file != "README")


def test_a_follow_up_and_its_repair_know_the_order_of_the_work(project: Project, workers: Workers) -> None:
    call: dict[str, object] = {}
    for name in "ab":
        brief = {"prompt": f"> write {name} 1\n> report done Added {name}.", ASSIGNMENT: call}
        project.store.enqueue(queue=QUEUE, kind=CALL_KIND, brief=brief, task_id=name)
        workers.work(program=AGENT)
        work = {key: project.outputs(name)[0][key] for key in ("branch", "commit", "base")}
        call = {"after": work, "earlier": [name], "prompts": ["First request"]}
    returned = work | {"tasks": ["b"], "summary": "Added b.", "why": "A problem"}
    project.store.enqueue(queue=QUEUE, kind=CALL_KIND, brief=brief | {RETURNED: returned}, task_id="repair")

    workers.work(program=AGENT)

    assert "correct what is no longer true" in prompts(project, "b")[0]
    repair = prompts(project, "repair")[0]
    assert "- Added a.\n- Added b." in repair
    assert repair.index("First request") < repair.index("A problem")
