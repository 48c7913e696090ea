"""The pages of a team speak to people: their words, names, costs and mail."""

import os
import re
from types import SimpleNamespace

import pytest

import tessera
from tessera.access import sign_in
from tessera.api.untrusted import attributed
from tessera.core.errors import InvalidRequest
from tessera.core.system.identity import user_name
from tessera.core.task_addresses import recipient_of
from tessera.messages import Mail
from tessera.monitoring.triage.agent_list import AgentList
from tessera.monitoring.triage.models import AgentView
from tessera.server.pages import local_user
from tessera.team.joined.mail_recipients import USER_ID
from tests.server.pages.page_parts import table
from tests.server.pages.team_sample import ANSWER, CLAUDE, CODEX, serving_team
from tests.server.pages.ui_client import Page, UiClient, parked

pytestmark = pytest.mark.costly

ADD = "/admin/add-task"


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with serving_team(tmp_path_factory.mktemp("service")) as running:
        yield running


@pytest.fixture
def ui(service, ui_client):
    return ui_client(service.admin, "/admin")


def main_view(ui, path):
    """Return a page's text without its closed sections."""
    return Page(re.sub(r"(?s)<details.*?</details>", "", ui.http.get(path).text)).text


def link_of(service, user):
    with tessera.open(service.store) as store:
        return store.door.sign_in_token(sign_in.Recipient(user, None))


def test_a_task_shows_its_words_and_hides_its_machinery(ui):
    shown = main_view(ui, "/admin/tasks/review")
    assert "I found two problems" in shown
    assert "Look at totals first." in shown
    assert "Input from claude-1" in shown
    assert ANSWER in ui.get("/admin/tasks/review").text
    for detail in ("not a person", "fencing token", "Effect class"):
        assert detail not in main_view(ui, "/admin/tasks/running")
        assert detail in ui.get("/admin/tasks/running").text


def test_a_change_shows_only_the_senders_words(service, queue, ui):
    brief = {"do": attributed("task", "Add **export**"), "tessera_call": {"target": "trunk"}}
    service.enqueue(queue, task_id="change", brief=brief, sender=CLAUDE)
    service.enqueue(queue, task_id="unsigned", brief=brief)
    shown = main_view(ui, "/admin/tasks/change")
    assert "Input from claude-2 Add export" in " ".join(shown.split())
    assert "trunk" not in shown.partition("Input")[2]
    assert "not a person" in main_view(ui, "/admin/tasks/unsigned").partition("Input")[2]


@pytest.mark.parametrize("path", ["/admin", "/work", "/work/tasks/asking"])
def test_a_question_names_who_asks(ui, path):
    shown = main_view(ui, path)
    assert "claude-2 asked" in shown
    assert "From claude-1" not in shown


def test_a_request_for_permission_is_shown_exactly(service, queue, ui):
    command = r"rm *a* `pwd`/\*"
    task_id = service.enqueue(queue)
    with tessera.open(service.store) as store:
        store.claim(queue, "w")
        store.park(task_id, 1, f"Run {command}?\n{command}", purpose="permission")
    for path in (f"/work?queue={queue}", f"/work/tasks/{task_id}", f"/admin/tasks/{task_id}"):
        assert main_view(ui, path).count(command) >= 2


def test_hidden_characters_of_a_question_are_revealed(service, queue, ui):
    task_id = parked(service, queue, "May I?\n**a\u202eb**")
    assert r"<strong>a<mark>\u202e</mark>b</strong>" in ui.http.get(f"/work/tasks/{task_id}").text


def test_the_overview_lists_a_running_task_once_and_before_the_charts(ui):
    shown = main_view(ui, "/admin")
    assert shown.count("Fix the discount") == 1
    assert shown.index("Fix the discount") < shown.index("per hour")


def test_the_form_addresses_a_task(service, queue, ui):
    assert "codex-1" in ui.get(ADD).text
    assert CODEX not in ui.get(ADD).text
    for to, recipient in ((CODEX, CODEX), ("claude-2", CLAUDE), ("opencode", "opencode"), ("", None)):
        path = ui.send(ADD, ADD, queue=queue, text="Hello", to=to).headers["location"]
        with tessera.open(service.store) as store:
            assert recipient_of(store.task(re.search(r"web-\w+", path)[0]).labels) == recipient
    assert "choose one from the list" in ui.send(ADD, ADD, 400, queue=queue, text="Hello", to="user").text


def test_filters_accept_short_names(ui):
    shown = ui.get("/admin/tasks?worker=codex-1").text
    assert "Fix the discount" in shown
    assert "Add a currency" not in shown
    assert CODEX in ui.get("/admin/charts?worker=codex-1").form("/admin/charts").values()


def test_an_ambiguous_name_is_neither_shown_nor_guessed():
    names = ["box.shop-codex-1", "box.blog-codex-1", "far.blog-codex-1", "my-own-name"]
    agents = AgentList(AgentView(name, [], "codex", "idle", "", 0, "", True, None) for name in names)
    assert [agents.short_name(name) for name in names] == ["shop-codex-1", *names[1:]]
    assert agents.full_name("Codex") == "Codex"
    with pytest.raises(InvalidRequest, match="worker: 'codex-1' matches 3 agents"):
        agents.full_name("codex-1")


@pytest.mark.parametrize("page", ["", "/costs", "/tasks/review", "/tasks/running", "/workers", "/queues"])
def test_joined_agents_never_cost_zero(ui, page):
    shown = ui.get(f"/admin{page}").text
    assert "not measured" in shown
    assert "$0.00" not in shown


def test_a_total_says_what_it_leaves_out(tmp_path):
    with serving_team(tmp_path) as service:
        with tessera.open(service.store) as store:
            store.enqueue("team", "Summarise")
            lease = store.claim("team", "script")
            store.record_costs(lease.task_id, lease.fencing_token, [{"key": "call", "cost_usd": 0.25}])
            store.update_statistics()
        ui = UiClient(service)
        ui.sign_in(service.admin, "/admin")
        rows = {row[1]: row[-1] for row in table(ui, "/admin/costs", "Costs by worker")}
        assert rows == {"script": "$0.25", "codex-1": "not measured", "claude-2": "not measured"}
        assert all("$0.25+" in ui.get(path).text for path in ("/admin", "/admin/costs", "/admin/queues"))
        ui.close()


@pytest.mark.parametrize("path", ["/admin", "/work"])
def test_mail_is_shown_only_to_the_user_who_runs_the_service(service, ui_client, path):
    shown = main_view(ui_client(link_of(service, user_name())), path)
    assert "The staging database is full." in shown
    assert re.search(r"From claude-2, (just now|\d+ (s|min) ago)", shown)

    namesake = service.key(name=sign_in.key_name(user_name()), scopes=["admin", "store"])
    for key in (service.admin, namesake, service.key(scopes=["view"]), link_of(service, "another-user")):
        page = ui_client(key).get(path).text
        assert not any(word in page for word in ("staging", "Disk space", "Mail for you"))


@pytest.mark.parametrize("action", ["reply", "read"])
def test_only_that_user_can_answer_mail_or_mark_it_as_read(service, ui_client, action):
    catalog = str(service.store.parent / "catalog")
    with Mail(catalog) as mail:
        filename = mail.send(CLAUDE, USER_ID, "Shall I tidy up?", subject=action)
    path = f"/work/mail/{filename}/{action}"
    stranger = ui_client(service.admin)
    stranger.post(path, stranger.get("/work").form("/work/sign-out") | {"text": "Yes"}, 404)
    ui = ui_client(link_of(service, user_name()))
    if action == "reply":
        assert "must not be blank" in ui.send("/work", path, 400, text="  ").text

    ui.send("/work", path, text="Yes")
    assert "tidy up" not in ui.get("/work").text
    with Mail(catalog) as mail:
        replies = [
            each.body for each in mail.ls(CLAUDE, include_body=True) if each.subject == f"re: {action}"
        ]
    assert [body.strip() for body in replies] == (["Yes"] if action == "reply" else [])


def test_mail_is_not_sent_to_another_machine_or_user(monkeypatch):
    request = SimpleNamespace(
        session=SimpleNamespace(key_sha256="link_k", key_name=sign_in.key_name(user_name())),
        http=SimpleNamespace(
            exchange=SimpleNamespace(endpoints=SimpleNamespace(client_port=1, server_port=2))
        ),
        address="127.0.0.1",
    )
    assert local_user.may_be_owner(request)
    request.address = "192.0.2.1"
    assert not local_user.may_be_owner(request)
    monkeypatch.setattr(local_user, "peer_uids", lambda *_: {os.getuid() + 1})
    assert not local_user.unread_mail(request, lambda: ["a letter"])
