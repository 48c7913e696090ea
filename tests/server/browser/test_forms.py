"""Every form follows the rules in `server/pages/forms.py`, with and without JavaScript."""

import re
from contextlib import closing
from itertools import count

import pytest
from playwright.sync_api import expect

import tessera
from tessera.messages import Mail
from tessera.team.joined import mail_recipients
from tests.monitoring.alerts.receiver import Receiver
from tests.monitoring.alerts.rules import written
from tests.server.browser.conftest import WAIT_MS, sign_in
from tests.server.pages import every_form, sign_in_command
from tests.server.running import HOST, serving
from tests.support.waiting import until

RULES = '[[rules]]\nwhen = "question"\ntell = ["desk"]\n'
LINES = "input:not([type=hidden], [type=checkbox], [type=radio])"
UNFOLD = """form => {
    for (const node of document.querySelectorAll("details")) {
        if (node.contains(form) || form.contains(node)) node.open = true;
    }
    return form.isConnected;
}"""
# The number of actions that Enter could stand for. A disabled first button turns it off.
ACTIONS = """form => {
    const buttons = [...form.elements].filter(node => node.type === "submit");
    const actions = new Set(buttons.map(node => `${node.name} ${node.value} ${node.formAction}`));
    return buttons[0].disabled ? 0 : actions.size;
}"""
VALUES = "nodes => nodes.map(node => node.value)"
_numbers = count(1)


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    """Serve a store with an alert channel, and with mail to the user."""
    directory = tmp_path_factory.mktemp("service")
    with Mail(str(directory / "catalog")) as mail:
        mail.add_agent("box.claude-1")
        for number in range(4):
            mail.send("box.claude-1", mail_recipients.register_user(mail), f"Question {number}")
    with closing(Receiver()) as desk:
        rules = written(directory, RULES, desk=desk)
        with serving(directory, "--alerts", rules, TESSERA_CATALOG=str(directory / "catalog")) as running:
            yield running
            assert "Traceback" not in running.log.read_text()


@pytest.fixture(scope="module", params=[True, False], ids=["script", "plain"])
def page(request, service, browser):
    """Sign in as the user who runs the service, with or without JavaScript."""
    with browser.new_context(
        base_url=f"http://{HOST}:{service.port}", java_script_enabled=request.param
    ) as context:
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        page.has_script = request.param
        errors = []
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto("/admin")
        sign_in(page, sign_in_command.run(service).stdout.strip())
        page.home = page.url
        yield page
        assert errors == []


class User:
    """Uses one form on its page."""

    def __init__(self, page, case, **names):
        self.page = page
        self.case = case
        self.names = names
        action = re.sub(r"\{\w+\}", "[^/]+", case.route)
        self.action = re.compile(rf"{action}($|[?#])")
        self.button = page.get_by_role(
            "button", name=re.compile("^" + self.text(case.button)), include_hidden=True
        )
        self.form = page.locator("form").filter(has=self.button).first
        if case.after:
            self.form = page.locator(".follow-up form")

    def text(self, pattern):
        return re.sub(r"\{(q|found)\}", lambda name: str(self.names[name[1]]), pattern)

    def field(self, name):
        return self.form.locator(f'[name="{name}"]')

    def load(self):
        self.page.goto(self.page.home.removesuffix("/admin") + self.text(self.case.page))

    def open(self):
        self.load()
        if self.case.after:
            self.page.locator("[name=task]").check()
            self.page.get_by_role("button", name=re.compile(self.case.after)).click()
        until(lambda: self.form.evaluate(UNFOLD))  # a live update may just have replaced the form
        expect(self.form).to_have_attribute("action", self.action)
        self.page.evaluate("() => { window.stays = true; }")

    def submit(self, values):
        """Fill in the form, and press Enter in the last field or, if that cannot submit it, the button."""
        for name, value in values.items():
            self.field(name).fill(self.text(value))
        lines = [name for name in values if self.field(name).and_(self.page.locator(LINES)).count()]
        if lines and self.form.evaluate(ACTIONS):
            self.field(lines[-1]).press("Enter")
        else:
            self.form.locator(self.button).first.click()

    def expect_error(self, values, message=""):
        """Check that an error is shown inside the form, and that its fields are as the user left them."""
        alert = self.page.get_by_role("alert").filter(has_not_text="signed out")
        expect(self.form.locator(alert).or_(self.page.locator("#form-error"))).to_contain_text(message)
        expect(alert).to_be_visible()
        for name, value in values.items():
            expect(self.field(name)).to_have_value(self.text(value))
            expect(self.field(name)).to_be_visible()


def check_lost_session(user):
    cookies = user.page.context.cookies()
    user.page.context.clear_cookies()
    try:
        user.submit(user.case.typed)
        expect(user.page.get_by_role("alert")).to_contain_text("You are signed out")
    finally:
        user.page.context.add_cookies(cookies)
    shown = "\n".join(user.page.locator(f"{LINES}, textarea").evaluate_all(VALUES))
    assert [value for value in user.case.typed.values() if user.text(value) not in shown] == []


def check_post(user):
    page = user.page
    case = user.case
    if user.form.locator(f"{LINES}, [type=checkbox], [type=radio]").count():
        assert user.form.evaluate(ACTIONS) <= 1
    for name, value in case.present.items():
        expect(user.field(name)).to_have_value(user.text(value))

    if page.has_script or case.typed:
        check_lost_session(user)
        if not page.has_script:
            user.open()

    before = {name: user.field(name).input_value() for name in case.wrong}
    identity = user.form.get_attribute("data-form")
    token = user.field("form").input_value()
    if not case.wrong:
        user.field("form").evaluate("input => { input.value = 'expired'; }")
    if case.wrong or page.has_script or not case.after:  # otherwise, an expired follow-up form is gone
        user.submit(case.typed | case.wrong)
        user.expect_error(case.typed | case.wrong, "" if case.wrong else "expired")
    assert page.evaluate("() => window.stays") or not page.has_script

    user.field("form").evaluate("(input, token) => { input.value = token; }", token)
    user.submit(before | case.typed)
    expect(
        page.get_by_role("status").filter(has_text=re.compile(user.text(case.result))).first
    ).to_be_visible()
    expect(page.get_by_role("alert")).to_have_count(0)
    if not case.present:
        left = page.locator(f'[data-form="{identity}"] :is({LINES}, textarea)').evaluate_all(VALUES)
        assert set(map(user.text, case.typed.values())).isdisjoint(left)


def check_get(user):
    case = user.case
    if case.wrong:
        user.submit(case.typed | case.wrong)
        expect(user.page.get_by_role("alert")).to_be_visible()
        for name, value in (case.typed | case.wrong).items():
            expect(user.field(name)).to_have_value(user.text(value))
        user.open()
    user.submit(case.typed)
    user.page.wait_for_url(re.compile(user.text(case.result)))
    for name, value in case.typed.items():
        expect(user.field(name)).to_have_value(user.text(value))


@pytest.mark.parametrize("case", every_form.FORMS, ids=lambda case: f"{case.source} {case.route}")
def test_a_form_shows_its_outcome_and_keeps_what_was_typed(service, page, case):
    queue = f"form-{next(_numbers):03}"
    with tessera.open(service.store) as store:
        store.define_queue(queue, max_attempts=1)
        user = User(page, case, q=queue, found=case.setup(store, queue))
    if case.first:
        user.load()
        page.get_by_role("button", name=re.compile(user.text(case.first))).click()
        expect(page.get_by_role("status").first).to_be_visible()
    user.open()
    (check_get if user.form.get_attribute("method") == "get" else check_post)(user)


def test_a_second_submission_stores_nothing_twice(service, open_page):
    queue = service.queue("twice")
    page = open_page(f"/admin/queues/{queue}")
    sign_in(page, service.admin)
    page.get_by_label("Note for this queue").fill("Once")
    page.locator(".note-form").evaluate("form => { form.requestSubmit(); form.requestSubmit(); }")
    expect(page.get_by_role("status").first).to_have_text("Note added.")
    page.get_by_role("button", name="Add note").click()
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Sign in")

    assert [note["text"] for note in service.get(f"/v1/notes?queue={queue}").json["notes"]] == ["Once"]
