"""What forms do without JavaScript. `browser/test_forms.py` goes through all of them in a browser."""

import html
import re
from collections import Counter
from contextlib import closing

import pytest

import tessera
from tessera.server.pages import forms, rendering
from tests.server.pages.every_form import ELSEWHERE, FORMS
from tests.server.pages.every_page import routes
from tests.server.pages.page_parts import links
from tests.server.pages.ui_client import Page, UiClient, parked
from tests.server.running import serving
from tests.support.reviews import park_for_review

CHANGES = "/admin/changes"
SCHEDULES = "/admin/schedules"
MARKUP = '"></textarea><x-y> \\1 &amp;'


@pytest.fixture
def ui(service, ui_client):
    return ui_client(service.admin, "/admin")


@pytest.fixture
def store(service):
    with tessera.open(service.store) as store:
        yield store


def alert(response):
    (message,) = re.findall(r'role="alert"[^>]*>(.*?)</p>', response.text, re.DOTALL)
    return html.unescape(message)


def values(response, action):
    """Return what a browser would submit for a form, including its text areas."""
    (inside,) = re.findall(rf'<form method="post" action="{action}".*?</form>', response.text, re.DOTALL)
    areas = re.findall(r'<textarea[^>]* name="(\w+)"[^>]*>\n?(.*?)</textarea>', inside, re.DOTALL)
    return Page(inside).form(action) | {
        name: re.sub(r"\r?\n", "\r\n", html.unescape(text)) for name, text in areas
    }


def test_the_browser_test_covers_every_form():
    """A new `<form>` or POST route needs a row in `every_form.py`."""
    templates = rendering.HERE / "templates"
    tags = {
        path.relative_to(templates).as_posix(): path.read_text().count("<form")
        for path in templates.rglob("*.html")
    }
    sources = {form.source for form in FORMS} | ELSEWHERE.keys()
    assert Counter(source.split()[0] for source in sources) == +Counter(tags)
    covered = {form.route for form in FORMS}.union(*ELSEWHERE.values())
    assert {route.template for route in routes() if route.post} - covered == set()


def test_a_result_is_shown_once_and_only_to_its_session(service, queue, ui, ui_client):
    page = f"/admin/queues/{queue}"
    response = ui.send(f"{page}?within=7d", f"{page}/note", text="Mind the gap")
    assert response.headers["location"] == f"{page}?within=7d"
    other = ui_client(service.admin)
    other.http.cookies.update(response.cookies)

    assert "Note added." not in other.get(page).text + ui.get("/admin/queues").text
    assert "Note added." in ui.get(page).text
    assert "Note added." not in ui.get(page).text


def test_an_error_names_its_field_and_keeps_every_value(service, queue, ui, store):
    task_id = store.enqueue(queue=queue, kind="k", brief={"n": 1})
    typed = {"new_delay": "tomorrow", "new_priority": "7", "new_brief": MARKUP}
    response = ui.send(f"/admin/tasks/{task_id}", CHANGES, 400, act="edit", **typed)

    assert alert(response).startswith("Start after: expected a duration")
    assert typed.items() <= values(response, CHANGES).items()
    page = Page(response.text)
    assert [field["name"] for field in page.named("input") if "aria-invalid" in field] == ["new_delay"]
    assert [fold["data-key"] for fold in page.named("details") if "open" in fold] == ["edit"]
    assert not page.named("x-y")
    corrected = values(response, CHANGES) | {"act": "edit", "new_delay": "1d", "new_brief": ""}
    assert ui.post(CHANGES, corrected).headers["location"].startswith(f"/admin/tasks/{task_id}?")


def test_choices_are_kept_too():
    controls = """<input type="checkbox" name="a" value="1" checked><input type="checkbox" name="a" value="2">
    <select name="b"><option selected>x</option><option>y &amp; z</option></select>"""
    page = f'<main><form method="post" action="/x">{controls}</form></main>'
    hidden = Page(forms.finish(page, "/admin", "", None)).form("/x")
    sent = {name: [value] for name, value in hidden.items()} | {"a": ["2"], "b": ["y & z"]}
    shown = Page(forms.finish(page, "/admin", "", forms.Refusal("no", sent)))

    assert ["checked" in box for box in shown.named("input")[:2]] == [False, True]
    assert ["selected" in option for option in shown.named("option")] == [False, True]


@pytest.mark.parametrize("lost", ["session", "key", "form", "page"])
def test_typed_text_outlasts_its_form(service, queue, ui_client, store, lost):
    issued = store.issue_key(scopes=["admin"])
    ui = ui_client(issued.key)
    task_id = service.enqueue(queue)
    action = f"/admin/tasks/{task_id}/cancel"
    form = ui.get(f"/admin/tasks/{task_id}").form(action) | {"reason": MARKUP}
    if lost == "session":
        ui.send("/admin", "/admin/sign-out")
    elif lost == "key":
        store.revoke_key(issued.grant.key_id)
    else:
        store.submit(task_id, store.claim(queue, "w").fencing_token, None, task_id)
    if lost == "page":
        form[forms.PAGE] = "/admin/tasks/none"
    response = ui.post(action, form, 401 if lost in ("session", "key") else 409)

    assert alert(response)
    assert f"What you typed, which was not saved \n{MARKUP}" in Page(response.text).text


def test_a_pasted_key_is_not_sent_back(service, queue, ui):
    page = f"/admin/queues/{queue}"
    response = ui.send(page, f"{page}/note", 400, text=f"Use {service.admin} here")
    assert service.admin not in response.text
    assert values(response, f"{page}/note")["text"] == "Use  here"


def test_a_pasted_key_is_not_sent_back_by_a_review_or_a_question(service, queue, ui, store):
    review = f"/work/reviews/{park_for_review(store, queue, f'{queue}-task')}"
    form = next(each["fields"] for each in ui.get(review).forms if each["action"] == f"{review}#decide")
    rejected = ui.post(review, form | {"decision": "reject", "comment": f"Leaks {service.admin}"}, 400)
    assert (service.admin in rejected.text, values(rejected, review)["comment"]) == (False, "")

    other = service.key()
    question = f"/work/tasks/{parked(service, queue)}"
    for response in (
        ui.send(review, review, 400, **{"at.0.11": f"Use {service.admin}"}),
        ui.send(review, review, 200, comment=f"Use {other}"),
        ui.send(question, question, 400, mode="json", input=f"Use {other}"),
    ):
        assert "Use </textarea>" in response.text


def test_an_answer_does_not_move_to_the_next_question(service, queue, ui, store):
    task_id = parked(service, queue, "First?")
    path = f"/work/tasks/{task_id}"
    form = ui.get(path).form(path) | {"input": "to the first"}
    store.resume(task_id, "other")
    store.park(task_id, store.claim(queue, "w").fencing_token, "Second?")
    response = ui.post(path, form, 409)

    assert "to the first" in Page(response.text).text
    assert ui.get(path).form(path)["_form"] != form["_form"]


def test_a_link_cannot_fill_in_a_form(queue, ui):
    page = f"/admin/queues/{queue}"
    identity = ui.get(page).form(f"{page}/note")["_form"]
    assert "planted" not in ui.http.get(f"{page}?_form={identity}&_typed=text&text=planted").text


def test_a_filter_shows_its_error_in_place(ui):
    response = ui.http.get("/admin/retention?what=events&name=nowhere&days=7")
    assert (response.status_code, "nowhere" in alert(response)) == (404, True)
    assert Page(response.text).form("/admin/retention") == {"name": "nowhere", "days": "7"}


def test_cancelling_and_editing_a_selection_have_their_own_forms(service, queue, ui, store):
    first, second = (service.enqueue(queue, priority=priority) for priority in (1, 2))
    selection = ui.get(f"/admin/tasks?queue={queue}").form(CHANGES) | {"task": [first, second]}
    edit = values(ui.post(CHANGES, selection | {"act": "edit"}, 200), CHANGES) | {"task": [first, second]}
    assert (edit["new_queue"], edit["new_priority"], "reason" in edit) == (queue, "", False)
    refused = ui.post(CHANGES, edit | {"new_queue": "nowhere"}, 400)
    assert (values(refused, CHANGES)["new_queue"], "nowhere" in alert(refused)) == ("nowhere", True)

    cancel = values(ui.post(CHANGES, selection | {"act": "cancel", "task": second}, 200), CHANGES)
    assert not [name for name in cancel if name.startswith("new_")]
    ui.post(CHANGES, cancel | {"reason": "Not needed"})
    assert [store.task(task_id).state for task_id in (first, second)] == ["ready", "cancelled"]


def test_an_edit_starts_from_the_task_and_saves_only_what_changed(queue, ui, store):
    brief = {"password": "hunter2-hunter2", "n": 1}
    task_id = store.enqueue(queue=queue, kind="k", brief=brief, priority=3, delay_seconds=600)
    before = store.task(task_id)
    response = ui.http.get(f"/admin/tasks/{task_id}")
    form = values(response, CHANGES) | {"act": "edit"}
    assert (form["new_priority"], form["new_queue"]) == ("3", queue)
    assert (form["new_delay"][:19], "hunter2" in response.text) == (before.not_before[:19], False)

    ui.post(CHANGES, form | {"new_priority": "4"})
    after = store.task(task_id)
    assert (after.priority, after.brief, after.not_before) == (4, brief, before.not_before)
    changed = {"new_brief": form["new_brief"].replace("1", "2")}
    assert "stands for a secret" in alert(ui.post(CHANGES, form | changed, 400))
    ui.post(CHANGES, form | {"new_delay": ""})
    assert store.task(task_id).not_before is None


@pytest.mark.parametrize("timing", [{"cron": "5 4 * * 1"}, {"every_seconds": 90}], ids=str)
def test_a_schedule_is_replaced_only_by_editing_it(queue, ui, store, timing):
    task = {"queue": queue, "kind": "audit", "brief": {"token": "marker-marker"}, "priority": 5}
    before = store.define_schedule(queue, task=task, paused=True, **timing)
    refused = ui.send(SCHEDULES, SCHEDULES, 409, name=queue, queue=queue, kind="other")
    assert alert(refused).startswith(f"Name: the schedule {queue} already exists")
    assert before in store.schedules()

    assert f"{SCHEDULES}?edit={queue}#edit" in links(ui.get(SCHEDULES))
    ui.post(SCHEDULES, values(ui.http.get(f"{SCHEDULES}?edit={queue}"), SCHEDULES) | {"kind": "other"})
    after = store.remove_schedule(queue)
    assert (after.cron, after.every_seconds, after.paused) == (before.cron, before.every_seconds, True)
    assert after.task == before.task | {"kind": "other"}


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_new_limit_adds_to_the_present_one(queue, ui, store, is_shared):
    path = f"/admin/queues/{queue}/limits"
    scope = {"resource": f"api:{queue}", "all_queues": "on"} if is_shared else {}

    def stored():
        found = store.shared_limits(resource=scope["resource"]) if is_shared else store.limits(queue)
        return [(limit.at_once, limit.per_minute) for limit in found.limits]

    ui.send(path, path, at_once="1", **scope)
    ui.send(path, path, per_minute="60", **scope)
    assert "already limited to 1" in alert(ui.send(path, path, 409, at_once="5", **scope))
    ui.send(path, path, 303 if is_shared else 400, **scope)
    assert stored() == [(1, 60)]

    wanted = f"shared%20api%3A{queue}" if is_shared else "queue%20%20"
    assert f"{path}?edit={wanted}#edit" in links(ui.get(path))
    ui.send(f"{path}?edit={wanted}", path, at_once="5")
    assert stored() == [(5, 60)]


@pytest.mark.parametrize("form_of", ["task", "selection", "refusal"])
def test_an_edit_keeps_what_changed_since_its_form_was_shown(queue, ui, store, form_of):
    task_id = store.enqueue(queue=queue, kind="k", brief={"v": "<old>"})
    response = ui.http.get(f"/admin/tasks/{task_id}")
    if form_of == "selection":
        selection = ui.get(f"/admin/tasks?queue={queue}").form(CHANGES)
        response = ui.post(CHANGES, selection | {"task": task_id, "act": "edit"}, 200)
    store.edit_tasks([task_id], brief={"v": "new"}, delay_seconds=600)
    if form_of == "refusal":
        response = ui.post(CHANGES, values(response, CHANGES) | {"act": "edit", "new_priority": "x"}, 400)
    ui.post(CHANGES, values(response, CHANGES) | {"act": "edit", "new_priority": "5"})

    task = store.task(task_id)
    assert (task.priority, task.brief, bool(task.not_before)) == (5, {"v": "new"}, True)


def test_settings_keep_what_changed_since_their_forms_were_shown(queue, ui, store):
    page = f"/admin/queues/{queue}"
    store.define_schedule(
        queue, task={"queue": queue, "kind": "k", "brief": {}}, every_seconds=600, paused=True
    )
    store.define_limit(queue, at_once=1, per_minute=10)
    store.set_instructions(queue, "Old")
    store.set_retention("tasks", queue, 90)
    schedule = values(ui.http.get(f"{SCHEDULES}?edit={queue}"), SCHEDULES)
    limit = ui.get(f"{page}/limits?edit=queue%20%20").form(f"{page}/limits")
    instructions = next(form["fields"] for form in ui.get(page).forms if "edit" in form["fields"])
    period = ui.get(f"/admin/retention?what=tasks&name={queue}&days=90").form("/admin/retention/set")
    newer = store.define_schedule(queue, task={"kind": "other", "brief": {"n": 2}}, cron="5 4 * * 1")
    store.define_limit(queue, at_once=1, per_minute=20)
    store.set_instructions(queue, "New")
    store.set_retention("tasks", queue, 365)

    ui.post(SCHEDULES, schedule | {"timezone": "Europe/Berlin"})
    after = store.remove_schedule(queue)
    assert (after.task, after.cron, after.timezone) == (newer.task, newer.cron, "Europe/Berlin")
    ui.post(f"{page}/limits", limit | {"at_once": "5"})
    assert [(each.at_once, each.per_minute) for each in store.limits(queue).limits] == [(5, 20)]
    ui.post(f"{page}/instructions", instructions | {"text": "Old"})
    assert [item.text for item in store.instructions(queue)] == ["New"]
    ui.post("/admin/retention/set", period, 409)
    store.set_retention("tasks", queue, None)


def test_new_instructions_and_periods_replace_none(queue, ui, store):
    page = f"/admin/queues/{queue}"
    instructions = ui.get(page).form(f"{page}/instructions") | {"text": "New"}
    preview = f"/admin/retention?what=tasks&name={queue}&days=1"
    period = ui.get(preview).form("/admin/retention/set")
    store.set_instructions(queue, "Old")
    store.set_retention("tasks", queue, 90)

    ui.post(f"{page}/instructions", instructions, 409)
    ui.post("/admin/retention/set", period, 409)
    assert [item.text for item in store.instructions(queue)] == ["Old"]
    assert "This replaces the present period (90 days)" in ui.get(preview).text
    ui.send(preview, "/admin/retention/set")
    assert [term.days for term in store.retention().terms if term.name == queue] == [1]
    store.set_retention("tasks", queue, None)


def test_a_timed_pause_shows_everywhere_and_can_be_ended(service, queue, ui, store):
    page = f"/admin/queues/{queue}"

    def paused_on():
        rows = (rf"{queue}</a>(?:(?!</tr>).)*is-paused", f"<h1>{queue} <span[^>]*is-paused")
        return [bool(re.search("|".join(rows), ui.http.get(path).text)) for path in (page, "/admin/queues")]

    store.pause_starts(queue, 600, kind="other")
    assert paused_on() == [False, False]
    store.pause_starts(queue, 600)
    assert paused_on() == [True, True]
    assert re.search(rf"{queue}</a>(?:(?!</tr>).)*paused for 9 min", ui.http.get("/board").text)
    ui.send(page, f"{page}/resume")
    service.enqueue(queue)
    assert (paused_on(), service.claim(queue).status) == ([False, False], 200)


@pytest.mark.parametrize("subject", ["queues", "tasks"])
def test_a_note_has_words_and_its_authors_name(service, queue, ui_client, store, subject):
    ui = ui_client(service.key(name="night shift", scopes=["admin"]))
    page = f"/admin/{subject}/{queue if subject == 'queues' else service.enqueue(queue)}"
    assert alert(ui.send(page, f"{page}/note", 400, text="  ")).endswith(": must not be blank")
    ui.send(page, f"{page}/note", text="Mind the gap")
    assert [(note.text, note.worker) for note in store.notes(queue=queue).notes] == [
        ("Mind the gap", "night shift")
    ]


def test_signing_in_keeps_the_query(service, ui_client):
    ui = ui_client()
    form = ui.get("/admin/tasks?state=dead&text=a*b,+é/", 401).form("/admin/sign-in")
    location = ui.post("/admin/sign-in", form | {"key": service.admin}).headers["location"]
    assert location == "/admin/tasks?state=dead&text=a%2Ab%2C%20%C3%A9%2F"


def test_revoking_ones_own_key_says_so(ui_client, store):
    issued = store.issue_key(scopes=["admin"])
    ui = ui_client(issued.key)
    location = ui.send("/admin/keys", f"/admin/keys/{issued.grant.key_id}/revoke").headers["location"]
    text = ui.get(location, 401).text
    assert ("API key revoked." in text, "nothing was changed" in text) == (True, False)


def test_the_board_is_called_public_and_not_offered_to_a_key_for_some_queues(service, queue, ui, ui_client):
    assert "/board" not in links(ui_client(service.key(queues=[queue])).get("/admin"))
    assert "Public status board" in ui.get("/admin").text
    assert "This page is public" in ui.get("/board").text
    keys = ui.get("/admin/keys").text
    assert ("tessera keys issue" in keys, "show them without one" in keys) == (True, True)


@pytest.mark.costly
def test_without_the_board_no_page_mentions_it(tmp_path):
    with serving(tmp_path, "--no-public-status") as service, closing(UiClient(service)) as ui:
        ui.sign_in(service.admin)
        page = ui.get("/admin/keys")
    assert ("/board" in links(page), "without one" in page.text) == (False, False)
