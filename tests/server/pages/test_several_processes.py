"""One browser, whose requests alternate between two services that share only their store."""

import itertools
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from secrets import token_urlsafe

import pytest
from starlette.testclient import TestClient

import tessera
from tessera.access import sign_in
from tessera.access.grants import OWNER
from tessera.access.sign_in import SESSIONS_PER_KEY_MAX
from tessera.core.limits import SESSION_SECONDS
from tessera.errors import Unavailable
from tessera.monitoring.triage import ui_changes
from tessera.server.pages import live
from tessera.server.pages.task_pages import bulk_changes
from tessera.testing import World
from tests.erasure.conftest import url  # noqa: F401
from tests.server.pages.ui_client import Page
from tests.support.waiting import until

pytestmark = pytest.mark.costly
ENGINES = ["sqlite", *(pytest.param(name, marks=pytest.mark.external) for name in ("postgres", "d1"))]
on_every_engine = pytest.mark.parametrize("url", ENGINES, indirect=True)


class Browser:
    """Sends each request to the next node."""

    def __init__(self, nodes):
        self.use(nodes)
        self.cookies = None
        self.home = "/admin"

    def use(self, nodes):
        self._nodes = itertools.cycle(nodes)

    def request(self, path, form=None, status=200):
        node = next(self._nodes)
        node.cookies = self.cookies
        response = node.get(path) if form is None else node.post(path, data=form, headers={"origin": "null"})
        self.cookies = node.cookies
        assert response.status_code == status, response.text
        return response

    def get(self, path="", status=200):
        return Page(self.request(self.home + path, status=status).text)

    def post(self, action, **fields):
        form = self.get().form(f"{self.home}/sign-out")
        return self.request(self.home + action, form | fields, 303).headers["location"]

    def sign_in(self, secret):
        form = self.get(status=401).form("/admin/sign-in")
        self.home = self.request("/admin/sign-in", form | {"key": secret}, 303).headers["location"]
        return self


@contextmanager
def two_nodes(store, **options):
    """Yield clients of two services, on different ports."""
    with ExitStack() as stack:
        yield [
            stack.enter_context(
                TestClient(
                    tessera.asgi_app(store, **options), f"http://127.0.0.1:{port}", follow_redirects=False
                )
            )
            for port in (8001, 8002)
        ]


@pytest.fixture
def store(url):  # noqa: F811
    with tessera.open(url) as opened:
        opened.define_queue("orders")
        yield opened


@pytest.fixture
def nodes(url, store):  # noqa: F811
    with two_nodes(url) as clients:
        yield clients


@pytest.fixture
def key(store):
    return store.issue_key(scopes=["admin"])


@pytest.fixture
def browser(nodes, key):
    return Browser(nodes).sign_in(key.key)


@on_every_engine
def test_signing_in_and_out_applies_to_all_nodes(browser, nodes):
    for _ in nodes:
        browser.get()
    browser.request("/admin", status=401)  # the cookie is not enough without the prefix
    cookies = dict(browser.cookies)
    browser.post("/sign-out")

    for _ in nodes:
        browser.cookies = cookies
        browser.get(status=401)


@on_every_engine
def test_a_revoked_key_is_signed_out_everywhere(browser, store, key):
    store.revoke_key(key.grant.key_id)

    assert "expired or been revoked" in browser.get(status=401).text
    browser.get(status=401)


@on_every_engine
def test_a_link_works_once_on_any_node(nodes, store):
    recipient = sign_in.Recipient("ada", None)
    token = store.door._engine.submit(sign_in.issue_link, OWNER, recipient).result()

    assert "ada (web UI)" in Browser(nodes).sign_in(token).get().text
    with pytest.raises(AssertionError, match="already used"):
        Browser(nodes[::-1]).sign_in(token)


@on_every_engine
def test_every_node_shows_a_bulk_change_until_an_erasure(browser, nodes, store):
    task_id = store.enqueue(queue="orders", kind="k", brief={})
    page = browser.post("/changes", act="cancel", task=task_id, reason="unwanted", next="/admin/tasks")
    for _ in nodes:
        forms = Page(browser.request(page).text).forms
        (undo,) = [form["action"] for form in forms if form["action"].endswith("/undo")]
    browser.post(undo.removeprefix(browser.home), next="/admin")
    for _ in nodes:
        assert "1 task cancelled, undone" in browser.get().text
    assert "recent changes" not in Browser(nodes).sign_in(store.issue_key().key).get().text

    store.cancel(store.claim("orders", "w").task_id, "finished")
    store.erase_tasks([task_id])
    assert "recent changes" not in browser.get().text


def test_a_change_that_outlasts_its_request_is_saved_when_it_ends(browser, store, monkeypatch):
    monkeypatch.setattr(bulk_changes, "WAIT_SECONDS", 0)
    store.enqueue_batch([{"queue": "orders", "kind": "k", "brief": {}}] * 3)
    browser.post(
        "/changes", act="cancel-all", queue="orders", reason="unwanted", until="2200-01-01T00:00:00Z"
    )

    until(lambda: "Undo" in browser.get().text)


def test_a_change_whose_process_has_stopped_is_reported(browser, store, key, monkeypatch):
    progress = ui_changes.Progress("p_1", "cancel", key.grant.key_id, 0)
    store.door._engine.submit(ui_changes.save_ui_change, progress).result()
    assert "stopped during" not in browser.get("?change=p_1").text
    monkeypatch.setattr(ui_changes, "SILENT_SECONDS_MAX", 0)

    assert "stopped during" in browser.get("?change=p_1").text


def test_nodes_agree_on_whether_a_page_is_current(browser, nodes, store, monkeypatch):
    def poll(known):
        return browser.request(f"{browser.home}/live?version={known}").text

    version = poll("0")
    for _ in range(3):
        store.enqueue(queue="orders", kind="k", brief={})
        earlier, version = version, poll(version)
        assert version != earlier
    monkeypatch.setattr(live, "WAIT_SECONDS", 0.3)

    assert [poll(version) for _ in nodes] == [version, version]


def test_a_session_outlasts_a_restart_and_ends_after_eight_hours(tmp_path):
    world = World()
    runtime = replace(world.runtime(), token=token_urlsafe)
    with tessera.open(tmp_path / "store.db", runtime=runtime) as store:
        key = store.issue_key().key
    with two_nodes(tmp_path / "store.db", runtime=runtime) as nodes:
        browser = Browser(nodes).sign_in(key)
    with two_nodes(tmp_path / "store.db", runtime=runtime) as nodes:
        browser.use(nodes)
        world.pass_seconds(SESSION_SECONDS - 1)
        browser.get()
        world.pass_seconds(1)
        browser.get(status=401)


def test_too_many_sessions_end_the_oldest_of_that_key(browser, nodes, store):
    other = store.issue_key().key
    oldest, second, *_ = (Browser(nodes).sign_in(other) for _ in range(SESSIONS_PER_KEY_MAX + 1))

    oldest.get(status=401)
    second.get()
    browser.get()


def test_a_backup_holds_no_secret_and_restores_no_session(browser, store, key, tmp_path):
    token = browser.get().form(f"{browser.home}/sign-out")["form"]
    secrets = [*browser.cookies.values(), browser.home[2:22], token, key.key]
    store.backup(tmp_path / "backup.db")
    content = (tmp_path / "backup.db").read_bytes()
    assert [secret for secret in secrets if secret.encode() in content] == []

    tessera.restore(tmp_path / "backup.db", tmp_path / "restored.db")
    with two_nodes(tmp_path / "restored.db") as nodes:
        browser.use(nodes)
        browser.get(status=401)


def refuse(*_):
    raise Unavailable("the database is unavailable", definite=True)


@on_every_engine
def test_signing_out_works_while_the_store_is_unreachable(nodes, key, monkeypatch):
    browser = Browser(nodes[:1]).sign_in(key.key)
    action = f"{browser.home}/sign-out"
    form = browser.get().form(action)
    cookies = dict(browser.cookies)
    with monkeypatch.context() as outage:
        outage.setattr(sign_in, "find_sessions", refuse)
        outage.setattr(sign_in, "end_sessions", refuse)
        browser.request(action, {"form": "wrong"}, 403)
        browser.request(action, form, 303)

    browser.cookies = cookies
    browser.get(status=401)


@on_every_engine
def test_one_node_signs_in_and_out_while_the_store_refuses_writes(nodes, key, monkeypatch):
    earlier = Browser(nodes[:1]).sign_in(key.key)
    monkeypatch.setattr(sign_in, "start_session", refuse)
    monkeypatch.setattr(sign_in, "end_sessions", refuse)
    for browser in (earlier, Browser(nodes[:1]).sign_in(key.key)):
        assert "Signed in" in browser.get().text
        cookies = dict(browser.cookies)
        browser.post("/sign-out")
        browser.cookies = cookies
        browser.get(status=401)


@on_every_engine
def test_a_new_setting_replaces_none_and_any_node_shows_the_result(store, browser):
    def send(path, status, **fields):
        form = browser.get(path).form(browser.home + path)
        browser.request(browser.home + path, form | fields, status)

    store.define_limit("orders", at_once=1)
    store.pause_starts("orders", 600)
    send("/queues/orders/limits", 303, per_minute="60")
    assert "Limit saved." in browser.get("/queues/orders/limits").text
    assert [(limit.at_once, limit.per_minute) for limit in store.limits("orders").limits] == [(1, 60)]
    assert "paused for" in browser.get("/queues").text

    send("/schedules", 303, name="s", queue="orders", kind="k")
    send("/schedules", 409, name="s", queue="orders", kind="other")
    assert [each.task["kind"] for each in store.schedules()] == ["k"]
