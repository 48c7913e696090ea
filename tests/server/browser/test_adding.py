"""Adding the first task of an empty store, and reading its answer."""

import pytest
from playwright.sync_api import expect

import tessera
from tests.server.browser.conftest import VARIANTS, show_as, sign_in, violations
from tests.server.pages.retried_tasks import finish_next
from tests.server.running import serving

WORDS = "Summarise the Q3 report\nنريد ملخصا قصيرا."
ANSWER = "Revenue rose.\n\nنمت الإيرادات.\n收入增长了。\n" + "x" * 500


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("service")) as running:
        yield running


def check_layout(page):
    for width, scheme in VARIANTS[:2]:
        show_as(page, width, scheme)
        assert violations(page) == []
        assert page.evaluate("document.documentElement.scrollWidth") <= width


def test_words_go_in_and_the_answer_appears(service, open_page):
    page = open_page("/admin")
    sign_in(page, service.admin)
    check_layout(page)
    page.get_by_role("link", name="Add task").click()
    page.wait_for_load_state()
    words = page.get_by_label("What should be done?")
    words.fill(WORDS)
    page.get_by_label("New queue").fill("my jobs")
    page.get_by_role("button", name="Add to the queue").click()
    expect(page.get_by_role("alert")).to_contain_text("queue")
    expect(words).to_have_value(WORDS)
    check_layout(page)

    page.get_by_label("New queue").fill("jobs")
    page.get_by_role("button", name="Add to the queue").dblclick()
    expect(page.get_by_role("region", name="Input")).to_have_text(WORDS)
    expect(page.get_by_text("tessera work jobs -- ./script")).to_be_visible()
    with tessera.open(service.store) as store:
        assert len(store.tasks("jobs").tasks) == 1
        finish_next(store, "jobs", ANSWER)
    assert page.get_by_role("region", name="Answer").inner_text() == ANSWER
    check_layout(page)
