"""The web UI in a browser."""

from __future__ import annotations

import os
import re
import sqlite3
from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

import tessera
from tests.server.browser.conftest import VARIANTS, WAIT_MS, show_as, sign_in, violations, visit
from tests.server.browser.sample import DEATHS
from tests.server.pages.sign_in_command import run
from tests.server.pages.ui_client import parked
from tests.server.running import RunningService
from tests.support.long_runs import cases

OpenPage = Callable[..., Page]
SCHEMA = {
    "type": "object",
    "properties": {
        "ship": {"type": "boolean", "title": "Ship it?"},
        "level": {"enum": ["low", "high"], "title": "Level"},
        "parts": {"type": "array", "items": {"enum": ["app", "docs"]}, "title": "Parts"},
        "count": {"type": "integer", "minimum": 1, "title": "Count"},
        "note": {"type": "string", "title": "Note"},
    },
    "required": ["ship"],
}
LONG = bool(os.environ.get("TESSERA_LONG"))
WIDTH_AFTER_LAYOUT = """async () => {
    for (const _ of [1, 2]) await new Promise(requestAnimationFrame);  // charts resize after a frame
    return document.documentElement.scrollWidth;
}"""


@pytest.fixture(scope="module")
def page_paths(service: RunningService) -> dict[str, str]:
    """Return the paths of the pages to check, by name."""
    dead = service.get("/v1/task-search?state=dead&limit=1").json["tasks"][0]["task_id"]
    question = parked(
        service,
        service.queue("asking"),
        "Which of the two, and why?\nTell me.",
        brief={"wall": "north"},
        resume_within=90_000,
        input_schema=SCHEMA,
    )
    asked = service.get("/v1/questions?queue=tasks&open=true").json["questions"]
    review = next(each["question_id"] for each in asked if each["purpose"] == "review")
    return {
        "overview": "/admin",
        "tasks": "/admin/tasks?state=dead&text=reading",
        "team": "/admin/team",
        "card": "/admin/team/tasks/tasks-1",
        "dead task": f"/admin/tasks/{dead}",
        "parent": "/admin/tasks/report",
        "workflow": "/admin/tasks/report/workflow",
        "steps": "/admin/tasks/onboarding",
        "transcript": "/admin/tasks/tasks-1/transcript",
        "charts": "/admin/charts?by=queue",
        "workers": "/admin/workers",
        "queues": "/admin/queues",
        "queue": "/admin/queues/infra-build",
        "limits": "/admin/queues/infra-build/limits",
        "costs": "/admin/costs",
        "questions": "/work",
        "answer": f"/work/tasks/{question}",
        "review": f"/work/reviews/{review}",
        "schedules": "/admin/schedules",
        "alerts": "/admin/alerts",
        "doubts": "/admin/doubts",
        "keys": "/admin/keys",
        "retention": "/admin/retention?what=tasks&name=*&days=30",
        "board": "/board",
        "error": "/admin/tasks/nothing",
    }


def test_pages_are_accessible(
    service: RunningService, page_paths: dict[str, str], open_page: OpenPage
) -> None:
    """No page has axe-core violations or horizontal overflow, and the keyboard reaches its content.

    Overflow is checked at both widths. The pages take turns with the four combinations of width and theme
    for axe-core, unless TESSERA_LONG is set.
    """
    page = open_page("/admin", reduced_motion="reduce")
    found = {"sign-in": violations(page)}
    sign_in(page, service.admin)
    for index, (name, path) in enumerate(page_paths.items()):
        response = visit(page, path)
        if response is None or response.ok == (name == "error"):
            found[name] = ["unexpected status"]
        own = VARIANTS[index % len(VARIANTS)]
        other = VARIANTS[(index + 1) % len(VARIANTS)]
        for width, scheme in VARIANTS if LONG else (own, other):
            show_as(page, width, scheme)
            problems = found[f"{name}, {width}, {scheme}"] = []
            if page.evaluate(WIDTH_AFTER_LAYOUT) > width:
                problems.append("scrolls horizontally")
            if LONG or (width, scheme) == own:
                problems += violations(page)
        page.get_by_role("link", name="Skip to content").press("Enter")
        assert page.evaluate("() => document.activeElement.id") == "main", name

    assert {name: wrong for name, wrong in found.items() if wrong} == {}


def test_an_update_keeps_what_the_user_is_doing(service: RunningService, open_page: OpenPage) -> None:
    """Changes from another process appear, while typed text, the caret and open menus stay as they are."""
    queue = service.queue("live")
    task_id = service.enqueue(queue)
    service.claim(queue)
    service.enqueue(queue)
    page = open_page("/admin", viewport={"width": 390, "height": 844})
    sign_in(page, service.admin)
    visit(page, f"/admin/queues/{queue}")
    page.get_by_text("New instructions…").click()
    page.get_by_label("Task kind").fill("audit")
    note = page.get_by_label("Note for this queue")
    note.fill("no wanted")
    note.evaluate("input => input.setSelectionRange(2, 2)")
    page.evaluate("() => document.addEventListener('tessera:updated', () => { window.updated = true; })")

    with tessera.open(str(service.store)) as store:
        store.pause_queue(queue)
        expect(page.get_by_role("heading", level=1)).to_contain_text("paused")
        store.define_queue(queue, max_attempts=17)  # shown outside every region
        expect(page.get_by_text("at most 17")).to_be_visible()
        page.keyboard.type(" longer")
        expect(note).to_have_value("no longer wanted")
        expect(page.get_by_label("Task kind")).to_have_value("audit")
        expect(page.get_by_label("Task kind")).to_be_visible()
        assert page.evaluate("() => window.updated")
        page.get_by_role("button", name="Resume").click()
        expect(page.get_by_role("button", name=f"Pause {queue}")).to_be_visible()
        expect(note).to_have_value("no longer wanted")

        visit(page, f"/admin/tasks?queue={queue}")
        store.heartbeat(task_id, 1, progress="halfway there")
        expect(page.get_by_text("halfway there")).to_be_visible()

    visit(page, "/admin/team")
    page.get_by_text("Add task").click()
    expect(page.get_by_label("What should an agent do?")).to_be_focused()


def test_dead_tasks_can_be_inspected_and_requeued(service: RunningService, open_page: OpenPage) -> None:
    """Five clicks inspect and requeue 21 dead tasks with three causes. One more undoes the last requeue."""
    page = open_page("/admin", viewport={"width": 390, "height": 844})
    queues = [queue for queue, *_ in DEATHS]
    key = service.key(queues=queues, scopes=["admin"])
    sign_in(page, key)
    clicks: list[str] = []
    page.expose_function("clicked", lambda message: clicks.append(message))
    page.add_init_script("addEventListener('click', event => clicked(event.target.textContent), true)")
    page.reload()
    page.get_by_role("link", name="Timeout after").click()
    expect(page.get_by_role("main")).to_contain_text("11 tasks")
    expect(page.get_by_role("link", name=re.compile("invoice|request"))).not_to_have_count(0)
    page.get_by_role("link", name="Overview").click()
    failed = page.get_by_role("region", name=re.compile("Failed tasks"))
    expect(failed.get_by_role("listitem")).to_have_count(3)
    expect(failed).to_contain_text("No space left on device")
    page.wait_for_load_state()
    page.evaluate("() => { window.stays = true; }")
    for number in (11, 7, 3):
        failed.get_by_role("button", name=f"Retry {number} tasks that failed").click()
        expect(page.get_by_role("status").first).to_contain_text(f"{number} tasks retried.")
    expect(failed).to_have_count(0)
    assert len(set(clicks)) <= 6, clicks  # Playwright repeats a click if its target has just moved
    assert service.get("/v1/failures", key=key).json["failures"] == []
    page.get_by_role("button", name="Undo").first.click()
    expect(page.get_by_role("status").first).to_contain_text("3 tasks reverted.")
    expect(failed.get_by_role("listitem")).to_have_count(1)

    assert page.evaluate("() => window.stays")


def test_tasks_can_be_found_and_cancelled_by_keyboard(service: RunningService, open_page: OpenPage) -> None:
    """Tasks can be found, selected and cancelled by keyboard. The selection survives a live refresh."""
    queue = service.queue("keyboard")
    tasks = [service.enqueue(queue, brief={"title": f"Xyzzy {n}"}) for n in range(3)]
    page = open_page("/admin/tasks")
    sign_in(page, service.admin)
    page.get_by_role("searchbox").focus()
    page.keyboard.type("xyzzy")
    page.keyboard.press("Enter")
    expect(page.get_by_role("checkbox", name="Select Xyzzy")).to_have_count(3)
    page.wait_for_url(re.compile("xyzzy"))
    page.get_by_role("checkbox", name="Select Xyzzy 2").focus()
    page.keyboard.press("Space")
    later = service.enqueue(queue, brief={"title": "Xyzzy again"})
    expect(page.get_by_role("checkbox", name="Select Xyzzy again")).to_be_visible(timeout=WAIT_MS)
    expect(page.get_by_role("checkbox", name="Select Xyzzy 2")).to_be_checked()
    expect(page.get_by_role("checkbox", name="Select Xyzzy 2")).to_be_focused()
    page.get_by_role("checkbox", name="Select all").focus()
    page.keyboard.press("Space")
    page.get_by_role("checkbox", name="Select Xyzzy again").uncheck()
    page.get_by_role("button", name="Cancel 3…").press("Enter")
    expect(page.get_by_label("Reason")).to_be_focused()
    assert violations(page) == []
    page.keyboard.type("no longer wanted")
    page.keyboard.press("Enter")
    expect(page.get_by_role("status").first).to_contain_text("3 tasks cancelled.")

    assert {service.get(f"/v1/tasks/{task}").json["cancel_reason"] for task in tasks} == {"no longer wanted"}
    assert service.get(f"/v1/tasks/{later}").json["state"] == "ready"


def test_a_user_answers_a_parked_task(service: RunningService, open_page: OpenPage) -> None:
    """A user follows a link, signs in and answers. The worker's next lease contains the answer."""
    queue = service.queue("answer")
    task_id = parked(service, queue, "Shall we?", input_schema=SCHEMA)
    page = open_page(f"/work/tasks/{task_id}")
    sign_in(page, service.key(queues=[queue]))
    expect(page.get_by_role("heading", level=1)).to_have_text("Shall we?")
    page.get_by_label("high").check()
    page.get_by_label("docs").check()
    page.get_by_label("Count").fill("3")
    page.get_by_label("Note").fill("gently\nplease")
    page.get_by_label("Count").press("Enter")  # must not choose an answer
    page.get_by_role("button", name="Yes").click()
    expect(page.get_by_role("status").first).to_contain_text("Answered")

    assert service.claim(queue).json["inputs"][0]["input"] == {
        "ship": True,
        "level": "high",
        "parts": ["docs"],
        "count": 3,
        "note": "gently\nplease",
    }


def test_a_link_leads_to_the_questions_and_moved_buttons_pause(
    service: RunningService, open_page: OpenPage
) -> None:
    """A link from another site signs the user in. A question that has just moved cannot be answered."""
    queue = service.queue("moving")
    first, second = (parked(service, queue, text, input_schema={"type": "boolean"}) for text in ("A?", "B?"))
    page = open_page("/board")
    page.goto(f"http://localhost:{service.port}/healthz")
    page.evaluate("(link) => { location.href = link; }", run(service, f"/work?queue={queue}").stdout.strip())
    page.get_by_role("button", name="Continue").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("2 questions")
    page.wait_for_load_state()  # the page's own listener must come before this one
    page.evaluate("""() => document.addEventListener("tessera:updated", function tap() {
      if (document.querySelector("[aria-label='Yes: A?']")) return;
      document.removeEventListener("tessera:updated", tap); // a later update may come after the pause
      document.querySelector(".rows button").click();
    })""")
    service.post("/v1/tasks/resume", {"task_id": first, "input": True})
    expect(page.get_by_role("heading", level=1)).to_have_text("1 question")
    expect(page.locator(".moved")).to_have_count(0)
    page.get_by_role("button", name="No: B?").click()
    expect(page.get_by_role("status").first).to_contain_text("Answered No.")

    leases = [service.claim(queue).json for _ in range(2)]
    assert {lease["task_id"]: lease["inputs"][0]["input"] for lease in leases} == {first: True, second: False}


def test_a_key_cannot_answer_a_task_it_parked(service: RunningService, open_page: OpenPage) -> None:
    """The key that parked a task cannot answer it."""
    queue = service.queue("own")
    key = service.key(queues=[queue])
    task_id = parked(service, queue, key=key)
    page = open_page("/work")
    sign_in(page, key)
    expect(page.get_by_role("main")).to_contain_text("no open questions")
    visit(page, f"/work/tasks/{task_id}")

    expect(page.get_by_role("alert")).to_contain_text("may not resume it")


def test_a_forged_form_is_rejected(service: RunningService, open_page: OpenPage) -> None:
    """Forms with a wrong CSRF token or from another origin are rejected."""
    queue = service.queue("forged")
    task_id = parked(service, queue)
    page = open_page("/work")
    sign_in(page, service.admin)
    visit(page, f"/work/tasks/{task_id}")
    page.locator('form.card input[name="form"]').evaluate("(input) => { input.value = 'x'; }")
    page.get_by_label("Answer (text)").fill("yes")
    page.get_by_role("button", name="Answer and resume").click()
    expect(page.get_by_role("alert")).to_contain_text("the form has expired")
    action = f"http://127.0.0.1:{service.port}/work/tasks/{task_id}"
    page.goto(f"http://localhost:{service.port}/healthz")
    page.evaluate(f"""() => {{
      document.body.innerHTML = '<form method=post action="{action}"><input name=input value=yes></form>';
      document.forms[0].submit();
    }}""")
    expect(page.get_by_role("alert")).to_contain_text("another site")

    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"


def test_an_expired_key_ends_the_session(service: RunningService, open_page: OpenPage) -> None:
    """After the key expires, the next click shows the reason, even if a live update noticed it first."""
    page = open_page("/work")
    sign_in(page, service.key(name="short"))
    connection = sqlite3.connect(service.store, timeout=120)
    with connection:
        connection.execute("update keys set expires_at = 1 where name = 'short'")
    connection.close()
    service.enqueue(service.queue("expiring"))
    expect(page.get_by_text("You are signed out.")).to_be_visible()
    page.get_by_role("link", name="Questions").first.click()

    expect(page.get_by_role("alert")).to_contain_text("expired or been revoked")


def test_html_is_escaped(service: RunningService, open_page: OpenPage) -> None:
    """HTML in a brief, reason or schema is shown as text and never runs or loads anything."""
    evil = "</textarea></pre><script>alert(1)</script><img src=/x onerror=alert(2)><svg onload=alert(3)>"
    schema = {"type": "object", "properties": {evil: {"enum": [evil], "description": evil}}}
    task_id = parked(service, service.queue("evil"), evil, brief={evil: evil}, input_schema=schema)
    page = open_page("/work")
    requests: list[str] = []
    page.on("request", lambda request: requests.append(request.url))
    sign_in(page, service.admin)
    for path in ("/work", f"/work/tasks/{task_id}", f"/admin/tasks/{task_id}"):
        visit(page, path)
        assert page.locator("script:not([src*='/pages/']), img").count() == 0

    expect(page.locator(".callout .question")).to_have_text(evil)
    assert [url for url in requests if url.endswith("/x")] == []


def test_the_board_refreshes_in_place(service: RunningService, open_page: OpenPage) -> None:
    """The board refreshes in place, keeps the focus, can be paused, and works without JavaScript."""
    queue = service.queue("alive")
    page = open_page("/board")
    row = page.get_by_role("row").filter(has=page.get_by_role("rowheader", name=queue, exact=True))
    expect(row.get_by_role("cell").first).to_have_text("0")
    page.get_by_role("region", name="Queues").focus()
    service.enqueue(queue)
    expect(row.get_by_role("cell").first).to_have_text("1", timeout=WAIT_MS)
    assert page.evaluate("() => document.activeElement.className") == "wide"
    page.get_by_role("button", name="Pause updates").click()
    expect(page.get_by_role("button", name="Pause updates")).to_have_attribute("aria-pressed", "true")
    plain = open_page("/board", java_script_enabled=False)

    expect(plain.get_by_role("rowheader", name=queue, exact=True)).to_be_visible()
    expect(plain.get_by_role("link", name="Pause updates")).to_be_visible()


@cases("width, scheme", (390, "dark"), (1_440, "light"))
def test_the_api_reference_is_accessible(open_page: OpenPage, width: int, scheme: str) -> None:
    """The API reference has no overflow or axe-core violations in either theme or width.

    Only the first few entries are checked. The rest use the same template and would take half a minute.
    """
    page = open_page("/docs", viewport={"width": width, "height": 900}, color_scheme=scheme)
    for path in ("/docs", "/docs/models"):
        visit(page, path)
        wide = page.evaluate(
            "() => document.documentElement.scrollWidth - document.documentElement.clientWidth"
        )
        assert wide <= 0, path
        page.evaluate("() => [...document.querySelectorAll('article')].slice(5).forEach(one => one.remove())")
        for summary in page.locator("summary").all():
            summary.click()
        assert violations(page) == [], path


def test_the_api_reference_works_without_javascript(open_page: OpenPage) -> None:
    """The API reference can be navigated by keyboard and without JavaScript."""
    page = open_page("/docs", java_script_enabled=False)
    page.get_by_role("navigation", name="Operations").get_by_role(
        "link", name="POST /v1/tasks/claim"
    ).first.focus()
    page.keyboard.press("Enter")
    page.wait_for_url("**/docs#claim")
    claim = page.get_by_role("article", name="POST /v1/tasks/claim", exact=True)
    expect(claim.get_by_text("Idempotency-Key")).to_be_hidden()
    claim.get_by_text("Request, responses and errors").press("Enter")
    expect(claim.get_by_role("region", name="Request of claim")).to_contain_text("Idempotency-Key")
    responses = claim.get_by_role("region", name="Responses of claim")
    responses.get_by_role("link", name="Lease", exact=True).press("Enter")

    # Wait for the load. Each miss of `expect` takes a snapshot of this long page, which takes seconds.
    page.wait_for_url("**/docs/models#Lease")
    expect(page.get_by_role("article", name="Lease", exact=True)).to_contain_text("hard_expires_at")


def test_charts_respond_to_keyboard_mouse_and_touch(service: RunningService, open_page: OpenPage) -> None:
    """Tooltips show names as text and local times, survive a live update, and lead to a closer view."""
    queue = service.queue("plotted")
    name = "<img src=x>"

    def finish_task() -> None:
        task_id = service.enqueue(queue)
        token = service.claim(queue, worker=name).json["fencing_token"]
        result = {"task_id": task_id, "fencing_token": token, "output": {}}
        assert service.post("/v1/tasks/submit", result, headers={"idempotency-key": task_id}).status == 200

    finish_task()
    page = open_page("/admin/keys", has_touch=True, timezone_id="Asia/Tokyo")
    sign_in(page, service.admin)
    visit(page, f"/admin/charts?queue={queue}&by=worker")
    plot = page.get_by_role("application").first
    tooltip = page.locator(".plot-tooltip").first
    expect(page.locator(".zone-note")).to_contain_text("Asia/Tokyo")
    plot.focus()
    page.keyboard.press("End")
    canvas = plot.locator("canvas").element_handle()
    finish_task()
    expect(page.locator("figcaption strong").first).to_have_text("2")
    expect(tooltip).to_contain_text(re.compile(rf"\(partial\){name} [12]Enter: zoom in"))
    expect(plot).to_be_focused()
    assert canvas.evaluate("node => node.isConnected")
    assert page.locator("img").count() == 0

    page.keyboard.press("Home")
    start = page.locator("figure time").first.get_attribute("datetime") or ""
    expect(tooltip).to_contain_text(f", {(int(start[11:13]) + 9) % 24:02}:00")
    plot.hover(position={"x": 200, "y": 60})
    expect(tooltip).to_contain_text("Click: zoom in")
    page.keyboard.press("Escape")
    expect(tooltip).to_be_empty()
    plot.tap(position={"x": 100, "y": 150})
    tooltip.get_by_text("Tap here: zoom in").tap()
    expect(page.locator("figcaption").first).to_contain_text("per minute")
