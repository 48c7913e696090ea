"""The pages of the store in Chromium, with a read-only key and data that contains HTML."""

import pytest
from playwright.sync_api import expect

import tessera
from tests.server.browser.conftest import VARIANTS, show_as, sign_in, violations, visit
from tests.server.running import serving

MARKUP = "<script>alert(1)</script><img src=x onerror=alert(2)> Größe"
UPLOAD = MARKUP.encode() * 40_000  # several chunks
LONG_KEY = "k" * 256


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("service")) as running:
        with tessera.open(str(running.store)) as store:
            store.put_record("notes", LONG_KEY, MARKUP)
            store.put_record("tessera.reflexes", "r", {"trigger": "alert", "step": MARKUP})
            store.put_object("cases", "page.html", UPLOAD, content_type="text/html")
            store.publish_feed("news", MARKUP)
        yield running


@pytest.fixture
def page(service, open_page):
    page = open_page("/admin/store")
    sign_in(page, service.key(scopes=["view", "store"]))
    return page


def test_pages_are_accessible_and_fit_a_phone(page):
    with_markup = ("/records/notes", f"/records/notes/{LONG_KEY}", "/feeds/news", "/search?text=alert")
    for path in ("", "/buckets", "/buckets/cases", "/buckets/cases/page.html", "/feeds", *with_markup):
        assert visit(page, f"/admin/store{path}").ok
        assert (MARKUP in page.inner_text("main")) == (path in with_markup), path
        for width, scheme in VARIANTS[:2]:
            show_as(page, width, scheme)
            assert page.evaluate("() => document.documentElement.scrollWidth") <= width, path
        assert violations(page) == [], path


def test_an_html_file_is_downloaded_and_not_rendered(page):
    for name in ("Files", "cases", "page.html"):
        page.get_by_role("link", name=name, exact=True).click()
    with page.expect_download() as started:
        page.get_by_role("link", name="Download").click()
    assert started.value.suggested_filename == "page.html"
    assert started.value.path().read_bytes() == UPLOAD
    expect(page.get_by_role("heading", name="page.html")).to_be_visible()


def test_a_feed_shows_new_items_without_a_reload(service, page):
    visit(page, "/admin/store/feeds/news")
    service.post("/v1/feeds/news", {"payload": "just published"})
    expect(page.get_by_text("just published")).to_be_visible()
