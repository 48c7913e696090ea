"""Choosing how to retry a task whose handlers have run."""

import pytest
from playwright.sync_api import expect

import tessera
from tests.server.browser.conftest import WAIT_MS, sign_in, violations, visit
from tests.server.running import serving
from tests.support.waiting import until
from tests.system.durable.invoices import Invoices

LIST = "/admin/tasks?state=dead&queue=invoices&unresolved=true"


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("service")) as running:
        yield running


@pytest.mark.parametrize(
    ("path", "button", "choice", "effects"),
    [
        ("/admin/tasks/{}", "Retry from failure…", "Retry from failure", 3),
        ("/admin/tasks/{}/workflow", "Retry", "Retry from failure", 3),
        (LIST, "Retry all", "Retry from failure", 3),
        ("/admin/tasks/{}", "Retry", "Start from scratch", 5),
    ],
)
def test_a_retry_lists_the_steps_first(service, open_page, tmp_path, path, button, choice, effects):
    with tessera.open(service.store) as store:
        invoices = Invoices(store, tmp_path)
        handle = invoices.fail()
        page = open_page("/admin")
        sign_in(page, service.admin)
        visit(page, path.format(handle.task_id))

        page.get_by_role("button", name=button).first.click()
        question = page.get_by_role("alert")
        expect(question).to_contain_text("status, delete", timeout=WAIT_MS)
        assert "will replay the failure of 'page'" in question.inner_text()
        assert (handle.state(), violations(page)) == ("dead", [])

        question.get_by_role("button", name=choice).click()
        expect(question).to_have_count(0, timeout=WAIT_MS)
        until(lambda: handle.state() != "dead")
        invoices.work()
        assert len(invoices.take_effects()) == effects
        assert handle.state() == "done"
