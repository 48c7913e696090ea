"""The web UI in a browser."""

from __future__ import annotations

import os
import re
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import pytest
from playwright.sync_api import Page, expect

from tests.service.browser.conftest import WAIT_MS, faults, sign_in
from tests.service.pages.browsing import parked
from tests.service.running import Running

Opened = Callable[..., Page]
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
LOOKS: tuple[tuple[int, int, Literal["light", "dark"]], ...] = (
    (1_440, 1_000, "light"),
    (1_440, 1_000, "dark"),
    (390, 844, "dark"),
    (390, 844, "light"),
)


@pytest.fixture(scope="module")
def places(service: Running) -> dict[str, str]:
    """Return the paths of the pages to check, by name."""
    dead = service.get("/v1/task-search?state=dead&limit=1").json["tasks"][0]["task_id"]
    queue = service.queue("family")
    first = service.enqueue(queue, kind="first")
    service.enqueue(queue, kind="after", depends_on=[first])
    lease = service.claim(queue).json
    split = {"children": [{"brief": {}, "kind": "child"}, {"brief": {}, "kind": "child", "after": [0]}]}
    service.post("/v1/tasks/split", {"task_id": first, "fencing_token": lease["fencing_token"], **split})
    asked = parked(
        service,
        service.queue("asking"),
        "Which of the two, and why?\nTell me.",
        brief={"wall": "north"},
        resume_within=90_000,
        input_schema=SCHEMA,
    )
    nightly = {"queue": queue, "kind": "audit", "brief": {}}
    service.post("/v1/schedules/define", {"name": "nightly", "task": nightly, "cron": "0 3 * * *"})
    return {
        "schedules": "/admin/schedules",
        "overview": "/admin",
        "tasks": "/admin/tasks?state=dead",
        "story": f"/admin/tasks/{dead}",
        "family": f"/admin/tasks/{first}",
        "workers": "/admin/workers",
        "queues": "/admin/queues",
        "costs": "/admin/costs",
        "keys": "/admin/keys",
        "retention": "/admin/retention?what=tasks&name=*&days=30",
        "board": "/board",
        "questions": "/work",
        "queue": "/admin/queues/infra-build",
        "answer": f"/work/tasks/{asked}",
    }


def test_everybody_can_use_the_pages(service: Running, places: dict[str, str], opened: Opened) -> None:
    """No page has axe-core violations or horizontal overflow, on desktop or phone, in light or dark mode.

    Set TESSERA_PICTURES to a directory to save screenshots.
    """
    page = opened("/admin", viewport={"width": 1_440, "height": 1_000}, reduced_motion="reduce")
    found = {"sign-in": faults(page)}
    sign_in(page, service.admin)
    for name, path in places.items():
        page.goto(path)
        for width, height, scheme in LOOKS:
            page.set_viewport_size({"width": width, "height": height})
            page.emulate_media(color_scheme=scheme)
            assert page.evaluate("() => document.documentElement.scrollWidth") <= width, (name, width)
            if (width, scheme) in {(1_440, "light"), (390, "dark")}:  # each width and each set of colours
                found[f"{name}, {width}, {scheme}"] = faults(page)
            if (folder := os.environ.get("TESSERA_PICTURES")) is not None:
                page.screenshot(path=Path(folder) / f"{name}-{width}-{scheme}.png")

    assert {name: wrong for name, wrong in found.items() if wrong} == {}


def test_what_failed_is_understood_and_requeued(service: Running, opened: Opened) -> None:
    """Five clicks inspect and requeue 21 dead tasks with three causes. One more undoes the last requeue."""
    page = opened("/admin", viewport={"width": 390, "height": 844})
    sign_in(page, service.admin)
    clicks: list[str] = []
    page.expose_function("clicked", lambda said: clicks.append(said))
    page.add_init_script("addEventListener('click', event => clicked(event.target.textContent), true)")
    page.reload()
    page.get_by_role("link", name="Timeout after").click()
    expect(page.get_by_role("main")).to_contain_text("11 tasks")
    expect(page.get_by_role("link", name=re.compile("invoice|request"))).not_to_have_count(0)
    page.get_by_role("link", name="Overview").click()
    failed = page.get_by_role("region", name=re.compile("Dead tasks"))
    expect(failed.get_by_role("listitem")).to_have_count(3)
    expect(failed).to_contain_text("No space left on device")
    page.evaluate("() => { window.stays = true; }")
    for number in (11, 7, 3):
        failed.get_by_role("button", name=f"Requeue {number} tasks that failed").click()
        expect(page.get_by_role("status").first).to_contain_text(f"{number} tasks requeued.")
    expect(failed).to_have_count(0)
    assert len(clicks) <= 6, clicks
    assert service.get("/v1/failures").json["failures"] == []
    page.get_by_role("button", name="Undo").first.click()
    expect(page.get_by_role("status").first).to_contain_text("3 tasks reverted.")
    expect(failed.get_by_role("listitem")).to_have_count(1)

    assert page.evaluate("() => window.stays")


def test_finds_and_cancels_by_keyboard(service: Running, opened: Opened) -> None:
    """Tasks can be found, selected and cancelled by keyboard. The selection survives a live refresh."""
    queue = service.queue("keyboard")
    tasks = [service.enqueue(queue, brief={"title": f"Xyzzy {n}"}) for n in range(3)]
    page = opened("/admin/tasks")
    sign_in(page, service.admin)
    page.get_by_role("searchbox").focus()
    page.keyboard.type("xyzzy")
    page.keyboard.press("Enter")
    expect(page.get_by_role("checkbox", name="Select Xyzzy")).to_have_count(3)
    page.get_by_role("checkbox", name="Select Xyzzy 2").focus()
    page.keyboard.press("Space")
    later = service.enqueue(queue, brief={"title": "Xyzzy again"})
    expect(page.get_by_role("checkbox", name="Select Xyzzy again")).to_be_visible(timeout=WAIT_MS)
    expect(page.get_by_role("checkbox", name="Select Xyzzy 2")).to_be_checked()
    expect(page.get_by_role("checkbox", name="Select Xyzzy 2")).to_be_focused()
    page.get_by_role("checkbox", name="Select all").focus()
    page.keyboard.press("Space")
    page.get_by_role("checkbox", name="Select Xyzzy again").uncheck()
    page.get_by_text("Cancel…").focus()
    page.keyboard.press("Enter")
    page.keyboard.press("Tab")
    page.keyboard.type("no longer wanted")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.get_by_role("status").first).to_contain_text("3 tasks cancelled.")

    assert {service.get(f"/v1/tasks/{one}").json["cancel_reason"] for one in tasks} == {"no longer wanted"}
    assert service.get(f"/v1/tasks/{later}").json["state"] == "ready"


def test_a_person_answers_a_park(service: Running, opened: Opened) -> None:
    """A user follows a link, signs in and answers. The worker's next lease contains the answer."""
    queue = service.queue("answer")
    task_id = parked(service, queue, "Shall we?", input_schema=SCHEMA)
    page = opened(f"/work/tasks/{task_id}")
    sign_in(page, service.key(queues=[queue]))
    expect(page.get_by_label("Question", exact=True)).to_have_text("Shall we?")
    page.get_by_label("Ship it?").select_option("yes")
    page.get_by_label("Level").select_option("high")
    page.get_by_label("docs").check()
    page.get_by_label("Count").fill("3")
    page.get_by_label("Note").fill("gently\nplease")
    page.get_by_role("button", name="Answer and resume").click()
    expect(page.get_by_role("status").first).to_contain_text(task_id)

    assert service.claim(queue).json["inputs"][0]["input"] == {
        "ship": True,
        "level": "high",
        "parts": ["docs"],
        "count": 3,
        "note": "gently\nplease",
    }


def test_ones_own_park_is_refused(service: Running, opened: Opened) -> None:
    """The key that parked a task cannot answer it."""
    queue = service.queue("own")
    key = service.key(queues=[queue])
    task_id = parked(service, queue, key=key)
    page = opened("/work")
    sign_in(page, key)
    expect(page.get_by_role("main")).to_contain_text("no open questions")
    page.goto(f"/work/tasks/{task_id}")

    expect(page.get_by_role("alert")).to_contain_text("may not resume it")


def test_a_refused_schedule_can_be_mended(service: Running, opened: Opened) -> None:
    """An invalid schedule shows the error and keeps the input."""
    page = opened("/admin")
    sign_in(page, service.admin)
    page.goto("/admin/schedules")
    page.get_by_text("New schedule…").click()
    for label, text in (
        ("Name", "weekly"),
        ("Time zone", "Berlin"),
        ("Queue", "infra-build"),
        ("Kind", "audit"),
    ):
        page.get_by_label(label, exact=True).fill(text)
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("unknown time zone")
    page.get_by_label("Time zone").fill("Europe/Berlin")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("rowheader", name="weekly")).to_be_visible()
    expect(page.get_by_role("alert")).to_have_count(0)


def test_a_refused_limit_can_be_mended(service: Running, opened: Opened) -> None:
    """An invalid limit shows the error and keeps the input."""
    page = opened("/admin")
    sign_in(page, service.admin)
    page.goto("/admin/queues/infra-build/limits")
    page.get_by_text("New limit…").click()
    for label, text in (("Kind", "audit"), ("or resource", "account:*"), ("Concurrent tasks", "2")):
        page.get_by_label(label, exact=True).fill(text)
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("resource")
    page.get_by_label("Kind", exact=True).fill("")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("row", name="account:* 2 unlimited")).to_be_visible()
    expect(page.get_by_role("alert")).to_have_count(0)


def test_a_forged_form_is_refused(service: Running, opened: Opened) -> None:
    """Forms with a wrong CSRF token or from another origin are rejected."""
    queue = service.queue("forged")
    task_id = parked(service, queue)
    page = opened("/work")
    sign_in(page, service.admin)
    page.goto(f"/work/tasks/{task_id}")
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


def test_a_key_that_ends_ends_the_session(service: Running, opened: Opened) -> None:
    """After the key expires, the next click shows the sign-in form with the reason."""
    page = opened("/work")
    sign_in(page, service.key(name="short"))
    beside = sqlite3.connect(service.store)
    with beside:
        beside.execute("update keys set expires_at = 1 where name = 'short'")
    beside.close()
    page.get_by_role("link", name="Questions").first.click()

    expect(page.get_by_role("alert")).to_contain_text("expired or been revoked")


def test_html_is_text(service: Running, opened: Opened) -> None:
    """HTML in a brief, reason or schema is shown as text and never runs or loads anything."""
    evil = "</textarea></pre><script>alert(1)</script><img src=/x onerror=alert(2)><svg onload=alert(3)>"
    schema = {"type": "object", "properties": {evil: {"enum": [evil], "description": evil}}}
    task_id = parked(service, service.queue("evil"), evil, brief={evil: evil}, input_schema=schema)
    page = opened("/work")
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    sign_in(page, service.admin)
    for path in ("/work", f"/work/tasks/{task_id}", f"/admin/tasks/{task_id}"):
        page.goto(path)
        assert page.locator("script:not([src^='/pages/']), img").count() == 0

    expect(page.get_by_label("Question", exact=True)).to_have_text(evil)
    assert [url for url in asked if url.endswith("/x")] == []


def test_the_board_is_alive(service: Running, opened: Opened) -> None:
    """The board refreshes in place, keeps the focus, can be paused, and works without JavaScript."""
    queue = service.queue("alive")
    page = opened("/board")
    row = page.get_by_role("row").filter(has=page.get_by_role("rowheader", name=queue, exact=True))
    expect(row.get_by_role("cell").first).to_have_text("0")
    page.get_by_role("region", name="Queues").focus()
    service.enqueue(queue)
    expect(row.get_by_role("cell").first).to_have_text("1", timeout=WAIT_MS)
    assert page.evaluate("() => document.activeElement.className") == "wide"
    page.get_by_role("button", name="Pause updates").click()
    expect(page.get_by_role("button", name="Pause updates")).to_have_attribute("aria-pressed", "true")
    plain = opened("/board", java_script_enabled=False)

    expect(plain.get_by_role("rowheader", name=queue, exact=True)).to_be_visible()
    expect(plain.get_by_role("link", name="Pause updates")).to_be_visible()


@pytest.mark.parametrize(("width", "scheme"), [(1_440, "light"), (390, "dark")])
def test_everybody_can_read_the_docs(opened: Opened, width: int, scheme: str) -> None:
    """The API reference has no overflow or axe-core violations in either theme or width.

    Only the first few entries are checked. The rest use the same template and would take half a minute.
    """
    page = opened("/docs", viewport={"width": width, "height": 900}, color_scheme=scheme)
    for path in ("/docs", "/docs/models"):
        page.goto(path)
        wide = page.evaluate(
            "() => document.documentElement.scrollWidth - document.documentElement.clientWidth"
        )
        assert wide <= 0, path
        page.evaluate("() => [...document.querySelectorAll('article')].slice(5).forEach(one => one.remove())")
        for summary in page.locator("summary").all():
            summary.click()
        assert faults(page) == [], path


def test_the_docs_are_read_without_a_script(opened: Opened) -> None:
    """The API reference can be navigated by keyboard and without JavaScript."""
    page = opened("/docs", java_script_enabled=False)
    page.get_by_role("navigation", name="Operations").get_by_role(
        "link", name="POST /v1/tasks/claim"
    ).first.focus()
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile("#claim$"))
    claim = page.get_by_role("article", name="POST /v1/tasks/claim", exact=True)
    expect(claim.get_by_text("Idempotency-Key")).to_be_hidden()
    claim.get_by_text("Request, responses and errors").click()
    expect(claim.get_by_role("region", name="Request of claim")).to_contain_text("Idempotency-Key")
    claim.get_by_role("region", name="Responses of claim").get_by_role(
        "link", name="Lease", exact=True
    ).click()

    expect(page).to_have_url(re.compile("/docs/models#Lease$"))
    expect(page.get_by_role("article", name="Lease", exact=True)).to_contain_text("hard_expires_at")
