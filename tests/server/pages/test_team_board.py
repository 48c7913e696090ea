"""The team board and the pages of its cards."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

import pytest
from click.testing import CliRunner

import tessera
from tessera.changes import evidence, problems
from tessera.changes.events import Accepted, Merged
from tessera.changes.stored import Awaited, Excerpt, Landed, Publication, Record
from tessera.cli.main import main
from tessera.server.pages.rendering import path_of
from tests.server.pages.ui_client import Page, UiClient
from tests.server.running import RunningService
from tests.support.team_store import SampleTeam, fill

ADD = "/admin/team/tasks"


@pytest.fixture
def store(service: RunningService) -> Iterator[tessera.Tessera]:
    """The service's store."""
    with tessera.open(str(service.store)) as store:
        yield store


def columns(ui: UiClient, queue: str, query: str = "") -> dict[str, list[str]]:
    """Return the text of each card by stage, without empty stages."""
    html = ui.http.get(f"/admin/team?queue={queue}{query}").text
    return {
        stage: [" ".join(Page(card).text.split()) for card in cards]
        for stage, body in re.findall(r'<section class="stage is-([a-z-]+)"(.*?)</section>', html, re.DOTALL)
        if (cards := re.findall(r"<li .*?</li>", body, re.DOTALL))
    }


def links(page: Page) -> list[str | None]:
    """Return the targets of a page's links."""
    return [link["href"] for link in page.named("a")]


def test_each_task_has_one_card_in_its_stage(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    fill(store, queue, 30)
    ui = ui_client(service.key(queues=[queue]), "/admin")

    page = ui.get("/admin/team")
    found = columns(ui, queue)
    assert "11 of 30 landed" in page.text
    assert "3 need you" in page.text
    assert "3 need you" in " ".join(ui.get("/admin").text.split())
    assert {stage: len(cards) for stage, cards in found.items()} == {
        **{"queued": 6, "blocked": 3, "working": 4, "needs-you": 3, "failed": 1},
        **{"checking": 2, "landed": 10},
    }
    assert "/admin/team?stage=landed" in links(page)
    assert len(columns(ui, queue, "&stage=landed")["landed"]) == 11
    assert "Waits for Move the settings to TOML, which failed" in found["blocked"][0]
    assert "Waits for Write the login page" in found["blocked"][1]
    assert re.fullmatch(
        r"Rename Account to Customer edits models.py claude-1 · sonnet-4-5 \d+ s round 2 \$[\d.]+",
        found["working"][2],
    )
    total = store.costs(queue).total_usd
    assert f"${total:.2f} spent" in page.text
    assert "https://forge.example/pulls/214" in links(page)
    assert not [form for form in page.forms if form["action"].startswith("/admin/team")]
    ui.post(ADD, {**page.form("/admin/sign-out"), "queue": queue, "text": "Fix it"}, 403)

    landed = ui.get(f"{ADD}/{queue}-4").text
    for text in (
        "Fix the parser",
        "no longer raises",
        "+    if not lines:",
        "make test passed",
        "codex approved",
    ):
        assert text in landed
    assert "The merge conflicts in models.py." in ui.get(f"{ADD}/{queue}-21").text
    assert f"/work/tasks/{queue}-22" in links(ui.get(f"{ADD}/{queue}-22"))

    outsider = ui_client(service.key(queues=[service.queue(f"{queue}-other")]), "/admin")
    assert "Fix the parser" not in outsider.get("/admin/team").text
    assert "/admin/team" not in links(outsider.get("/admin"))
    outsider.get(f"/admin/team?queue={queue}", 404)
    assert outsider.http.get(f"{ADD}/{queue}-1").status_code in (403, 404)
    of_other_kind = ui_client(service.key(queues=[queue], kinds=["docs"]), "/admin")
    assert columns(of_other_kind, queue) == {}
    for query in ("stage=nothing", "page=0"):
        ui.get(f"/admin/team?{query}", 400)


def test_a_landing_that_is_worth_reading(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    workers = SampleTeam(store, queue)
    ui = ui_client(service.admin, "/admin")
    excerpt = Excerpt("Changes a test", "test_tax.py", "-assert tax == 2\n+assert tax <b> 3")
    task_id = workers.start(workers.add("Fix it"))
    workers.report(workers.finish(task_id), Merged(Landed("abc", "main", "b", worth_reading=(excerpt,))))
    assert "Worth reading" in columns(ui, queue)["landed"][0]
    page = ui.get(f"{ADD}/{task_id}").text
    assert all(text in page for text in (excerpt.reason, excerpt.place, *excerpt.lines.splitlines()))


def test_a_landed_change_shows_its_evidence(service, store, queue, ui_client):
    workers = SampleTeam(store, queue)
    ui = ui_client(service.admin, "/admin")
    tests = (evidence.Tests(evidence.Without.FAILS, evidence.Origin.NEW, 2, ("test_<b>",)),)
    known = evidence.Evidence(tests, evidence.ProofRun("./repro", True, "fine", "it <i>crashes"))
    task_id = workers.start(workers.add("Fix it"))
    landing = workers.finish(task_id, tests=known.tests, proof=known.proof)
    workers.report(
        landing, Merged(Landed("abc", "main", "b", evidence=known.line, remarks=("It dropped x.",)))
    )

    assert "2 new tests fail without it" in columns(ui, queue)["landed"][0]
    page = ui.get(f"{ADD}/{task_id}").text
    for text in (known.line, "test_<b>", "./repro", "it <i>crashes", "It dropped x."):
        assert text in page


def test_a_card_shows_its_issue_its_branch_and_what_it_waits_for(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    workers = SampleTeam(store, queue)
    ui = ui_client(service.admin, "/admin")
    issue = {"repository": "acme/app", "number": 7, "url": "https://forge.example/7"}
    task_id = f"{queue}-1"
    store.enqueue(
        queue=queue,
        kind="code",
        brief={"do": "Fix it", "forge_issue": issue},
        task_id=task_id,
        title="Fix it",
    )
    record = Record("tessera-pr/fix-it", 12, "https://forge.example/pulls/12")
    saved = Publication(record, Awaited.CI, detail="ci/test has not reported")
    workers.finish(workers.start(task_id), pull_request=saved)
    store.release(task_id, store.task(task_id).fencing_token, 3_600)
    store.enqueue(
        queue=queue, kind="code", title="Other", brief={"forge_issue": issue | {"url": "javascript:x"}}
    )

    board = ui.get(f"/admin/team?queue={queue}")
    page = ui.get(f"{ADD}/{task_id}")
    for each in (board, page):
        assert "waiting for CI: ci/test has not reported" in each.text
        assert [link for link in links(each) if not link.startswith(("/", "#"))] == [issue["url"], record.url]
    assert "tessera-pr/fix-it" in page.text
    assert "round 2" not in board.text
    status = CliRunner().invoke(main, ["status", "--store", str(service.store)]).output
    assert "#12 waiting for CI: ci/test has not reported · Fix it" in status


def test_the_questions_of_the_forge_poller_need_attention(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    SampleTeam(store, queue)
    store.define_queue(f"{queue}.forge")
    task_id = store.enqueue(queue=f"{queue}.forge", kind="poll", brief={})
    token = store.claim(f"{queue}.forge", "lander").fencing_token
    store.ask(
        task_id,
        token,
        problems.text_of("cannot poll", "Token rejected"),
        purpose="problem",
        subject={"kind": "remote"},
    )
    store.ask(task_id, token, "Cancel 20 tasks?", purpose="closed_issues", answer_schema={"enum": ["cancel"]})
    paths = [f"/work/questions/{each.question_id}" for each in store.questions(task_id).questions]
    ui = ui_client(service.key(queues=[queue, f"{queue}.forge"]), "/admin")

    for page in (ui.get("/admin"), ui.get("/admin/team")):
        assert all(text in page.text for text in ("Token rejected", "Cancel 20 tasks?"))
        assert {*paths} <= {*links(page)}
    for command in ("status", "top"):
        output = CliRunner().invoke(main, [command, "--store", str(service.store)]).output
        attention = output.partition("Needs attention")[2].partition("\nRunning")[0]
        assert all(text in attention for text in ("Token rejected", "Cancel 20 tasks?"))
    outsider = ui_client(service.key(queues=[queue]), "/admin")
    assert "Token rejected" not in outsider.get("/admin/team").text
    assert "cancel" in [button.get("value", "").strip('"') for button in ui.get(paths[1]).named("button")]
    store.cancel(task_id, "stopped")
    assert "Token rejected" not in ui.get("/admin/team").text


def test_a_task_is_added_once_as_the_cli_would_add_it(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    SampleTeam(store, queue)
    ui = ui_client(service.admin, "/admin")
    board = f"/admin/team?queue={queue}"
    form = {**ui.get(board).form(ADD), "text": "Fix the <b>build</b>\r\nIt fails on main."}
    ui.post(ADD, form)
    ui.post(ADD, form)
    ui.post(ADD, {**form, "text": " "}, 400)
    assert [card.rsplit(" ", 2)[0] for card in columns(ui, queue)["queued"]] == ["Fix the <b>build</b>"]

    brief = '{"do": "Fix the <b>build</b>\\nIt fails on main."}'
    CliRunner().invoke(main, ["enqueue", queue, "code", brief, "--store", str(service.store)])
    added, typed = (
        (task.kind, task.brief, task.effect_class, task.priority, store.handover(task.task_id).title)
        for task in store.tasks(queue).tasks
    )
    assert added == typed
    ui.send(board, ADD, text=form["text"])  # a new form adds the same text again
    assert len(columns(ui, queue)["queued"]) == 3


def test_a_task_without_changes_is_decided_on_its_page(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    workers = SampleTeam(store, queue)
    ui = ui_client(service.admin, "/admin")
    tasks = {decision: workers.start(workers.add(decision)) for decision in ("accept", "refuse")}
    for task_id in tasks.values():
        workers.ask_for_acceptance(task_id)
    for decision, task_id in tasks.items():
        action = path_of("admin", "team", "tasks", task_id, decision)
        ui.post(action, ui.get(f"{ADD}/{task_id}").form(action))
        assert [asked.answer for asked in store.questions(task_id).questions] == [decision]
    workers.take(tasks["accept"])
    workers.report(tasks["accept"], Accepted("maintainer"))
    assert "accepted by" in ui.get(f"{ADD}/{tasks['accept']}").text


@pytest.mark.costly
def test_a_card_stays_one_card_when_it_is_retried_and_cancelled(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    workers = SampleTeam(store, queue)
    ui = ui_client(service.admin, "/admin")
    failed = workers.fail(workers.start(workers.add("Fail")), "out of memory")
    blocked = workers.block(workers.add("Follow", [failed]), failed)
    assert "needs a task that failed" not in ui.get(f"/work?queue={queue}").text
    assert f"/work/tasks/{blocked}" in links(ui.get(f"{ADD}/{blocked}"))
    ui.get(f"/work/tasks/{blocked}")
    store.cancel(blocked, "dropped")

    def act(task_id: str, action: str) -> dict[str, int]:
        path = f"{ADD}/{task_id}"
        form = ui.get(path).form(f"{path}/{action}")
        for _ in range(2):
            assert ui.post(f"{path}/{action}", form).headers["location"] == path
        return {stage: len(cards) for stage, cards in columns(ui, queue).items()}

    assert act(failed, "retry") == {"queued": 1, "cancelled": 1}
    assert act(failed, "cancel") == {"cancelled": 2}
    assert act(failed, "retry") == {"queued": 1, "cancelled": 1}
    (current,) = store.tasks(queue, "ready").tasks
    workers.publish(workers.start(current.task_id), Awaited.REVIEW, "javascript:alert(1)")
    assert list(columns(ui, queue)) == ["needs-you", "cancelled"]
    assert "javascript:" not in ui.http.get(f"{ADD}/{failed}").text + ui.http.get("/admin/team").text
    assert act(failed, "cancel") == {"cancelled": 2}
    assert act(failed, "retry") == {"needs-you": 1, "cancelled": 1}  # its pull request is still open


def test_an_agent_gets_a_message_and_a_landed_task_is_redone(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    workers = SampleTeam(store, queue)
    ui = ui_client(service.admin, "/admin")
    task_id = workers.start(workers.add("Indent it"))
    path = f"{ADD}/{task_id}"
    task_page = f"/admin/tasks/{task_id}"
    token = store.task(task_id).fencing_token
    store.ask(task_id, token, "No output", purpose="problem", subject={"kind": "idle", "seconds": "600"})
    assert "10 min" in columns(ui, queue)["needs-you"][0]
    form = ui.get(path).form(f"{path}/tell") | {"text": "Use <tabs>."}
    ui.post(f"{path}/tell", form)
    ui.post(f"{task_page}/note", form | {"text": "And sort it."})
    assert re.search(r"\(person\).*Use <tabs>\..*And sort it", ui.get(path).text, re.DOTALL)

    workers.land(task_id)
    assert "tessera retry" in ui.post(f"{path}/tell", form, 409).text
    response = ui.send(path, f"{path}/redo", text="Use spaces.")
    follow_up = store.code_change(task_id).change.followed_by
    assert response.headers["location"] == f"{ADD}/{follow_up}"
    assert "Use spaces." in store.code_change(follow_up).change.returned.why
    assert list(columns(ui, queue)) == ["queued", "landed"]


@pytest.mark.parametrize("label", ["Cancelled", "Rejected"])
def test_a_change_that_is_stopped_in_review_is_neither_done_nor_failed(
    service: RunningService,
    store: tessera.Tessera,
    queue: str,
    ui_client: Callable[..., UiClient],
    label: str,
) -> None:
    workers = SampleTeam(store, queue)
    task_id = workers.start(workers.add("Fix it"))
    workers.ask_for_review(task_id)
    if label == "Cancelled":
        store.cancel(task_id, "Not needed.")
    else:
        workers.reject(task_id, "Not needed.")
    ui = ui_client(service.key(queues=[queue]), "/admin")

    page = ui.http.get(f"/admin/tasks/{task_id}").text
    shown = CliRunner().invoke(main, ["tasks", "show", task_id, "--store", str(service.store)])
    assert Page(re.findall(r'<p class="standing">.*?</p>', page)[0]).text.split()[0] == label
    assert "This change has not landed" in page
    assert "Not needed." in page
    assert f"{label}</span></td>" in ui.http.get(f"/admin/tasks?queue={queue}").text
    assert list(columns(ui, queue)) == [label.lower()]
    assert label.lower() in shown.output.splitlines()[0]


def test_a_retry_in_which_no_agent_runs_adds_no_unmeasured_cost(
    service: RunningService, store: tessera.Tessera, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    workers = SampleTeam(store, queue)
    task_id = workers.finish(workers.start(workers.add("Fix it")))
    store.cancel(task_id, "Not now.")
    retry = store.requeue_tasks([task_id]).requeued[task_id]
    workers.take(retry)
    store.cancel(retry, "Not now.")

    assert [(job.cost_usd, job.unmeasured) for job in store.team_jobs(task_id).jobs] == [(0.55, 0)]
    assert "not measured" not in ui_client(service.admin, "/admin").get(f"{ADD}/{task_id}").text
