"""The pages of records, files, feeds and search."""

import html
import re
from urllib.parse import quote

import pytest

import tessera
from tessera.access import sign_in
from tessera.data.browsing import BUCKETS_SEARCHED_MAX
from tests.server.pages.every_page import STORED, paths, routes
from tests.server.pages.page_parts import links

ROOT = "/admin/store"


@pytest.fixture
def store(service):
    with tessera.open(str(service.store)) as opened:
        yield opened


@pytest.fixture
def ui(service, ui_client):
    return ui_client(service.key(scopes=["view", "store"]))


def collect(ui, path, pattern):
    """Follow a list of several pages to its end, and return the matches of `pattern`."""
    pages = [ui.http.get(path).text]
    while link := re.search(r'href="([^"]*)">(?:Next page|Older)<', pages[-1]):
        pages.append(ui.http.get(html.unescape(link[1])).text)
    assert len(pages) > 1
    return re.findall(pattern, "".join(pages))


def fail(store, queue, brief, error):
    store.define_queue(queue, max_attempts=1)
    task_id = store.enqueue(queue=queue, kind="k", brief=brief)
    store.submit(task_id, store.claim(queue, "w").fencing_token, None, task_id, ok=False, error=error)
    return task_id


def test_paging_keeps_the_prefix_even_if_keys_resemble_api_keys(store, ui):
    keys = [f"tessera_export_of_january..:{number:02}" for number in range(60)]
    store.put_records({"store": "paged", "key": key, "value": None} for key in ["a", *keys, "z"])
    assert collect(ui, f"{ROOT}/records/paged?prefix=t", r'scope="row"><a [^>]*>([^<]*)') == keys


def test_versions_and_feed_items_are_paged_newest_first(store, ui):
    for number in range(1, 23):
        store.put_record("history", "download", f"value {number}", expected_version=number - 1 or None)
        store.put_object("nouns", "download", b"%d" % number, expected_version=number - 1 or None)
        store.publish_feed("history", number)
    record = f"{ROOT}/records/history/download"
    file = f"{ROOT}/buckets/nouns/download"
    for path in (record, file, f"{ROOT}/feeds/history"):
        assert collect(ui, path, r">(?:Version|Item) (\d+)<") == [str(n) for n in range(22, 0, -1)]
    assert '"value 3"' in ui.get(f"{record}?version=3").text
    assert ui.http.get(f"{file}/download?version=3").content == b"3"

    store.set_retention("records", "history", 0)
    store.remove_expired()
    assert "Version 21" not in ui.get(record).text
    ui.get(f"{record}?version=3", 404)


def test_erased_versions_have_no_page(store, ui):
    store.put_record("erased", "gone", "old")
    store.put_object("verbs", "gone", b"old")
    store.erase_records("erased", "gone")
    store.erase_objects("verbs", "gone")
    store.put_record("erased", "gone", "new")
    store.put_object("verbs", "gone", b"new")
    for path in (f"{ROOT}/records/erased/gone", f"{ROOT}/buckets/verbs/gone"):
        assert set(re.findall(r">Version (\d+)", ui.http.get(path).text)) == {"2"}
        ui.get(f"{path}/download?version=1", 404)


def test_values_are_shortened_and_redacted_but_downloaded_whole(store, ui):
    value = {"password": "hunter2-hunter2", "text": "é " * 200_000}
    store.put_record("large", "a", value)
    store.publish_feed("large", value)
    for path in ("records/large", "records/large/a", "feeds/large", "search?text=password"):
        text = ui.get(f"{ROOT}/{path}").text
        assert ("password" in text, "hunter2" in text, len(text) < 100_000) == (True, False, True), path
    assert ui.http.get(f"{ROOT}/records/large/a/download").json() == value


@pytest.mark.parametrize("text", ["a/../b", "請求書", '"><x-y>', "%", "\x00", "a\r\nb"])
def test_text_that_cannot_be_a_key_finds_nothing(ui, text):
    encoded = quote(text, safe="")
    for place in ("records/paged", "buckets/nouns"):
        page = ui.get(f"{ROOT}/{place}?prefix={encoded}")
        assert ("whose key starts with" in page.text, page.named("x-y")) == (True, [])
        for suffix in ("", "/download"):
            assert ui.http.get(f"{ROOT}/{place}/{encoded}{suffix}").status_code in (400, 404)
    assert not ui.get(f"{ROOT}/search?text={encoded}").named("x-y")


@pytest.mark.parametrize("name", ["tessera_export_2026_january", "tessera_Export_" + "of_january_" * 5])
def test_a_name_that_starts_like_an_api_key_is_found(store, ui, name):
    store.put_record("exports", name, {"token": "marker"})
    for path in (f"search?text={name}", f"records/exports?prefix={name}"):
        text = ui.http.get(f"{ROOT}/{path}").text
        assert (f"records/exports/{name}" in text, "marker" in text) == (True, False)


def test_a_task_links_to_its_uploads(service, store, queue, ui, ui_client):
    for number in range(BUCKETS_SEARCHED_MAX):
        store.define_bucket(f"tenant-{number}")
    store.define_bucket("zeta")
    for bucket, key in (("zeta", "scan.pdf"), ("tenant-0", "scan.pdf"), ("cases", "cover.png")):
        store.put_object(bucket, key, bucket.encode())
    sha256 = store.put_blob(b"blob")
    page = f"/admin/tasks/{fail(store, queue, {'a': 'zeta/scan.pdf', 'b': [sha256, 'cover.png']}, 'no')}"

    downloads = [link for link in links(ui.get(page)) if link.endswith("/download")]
    assert sorted(ui.http.get(link).text for link in downloads) == ["blob", "cases", "zeta"]
    assert f"{ROOT}/blobs/{sha256}/download" in links(ui.get(f"{ROOT}/search?text={sha256}"))
    assert ROOT not in ui_client(service.key()).http.get(page).text


def test_search_shows_reflexes_and_only_the_keys_dead_ends(service, store, queue, ui_client):
    own, other = (fail(store, name, {}, "disk full") for name in (queue, "other"))
    store.put_record("tessera.reflexes", "disk", {"trigger": "disk full", "step": "Delete the cache"})
    ui = ui_client(service.key(queues=[queue], scopes=["store"]))
    found = ui.http.get(f"{ROOT}/search?text=disk+full").text
    assert [text in found for text in ("Delete the cache", "Dead end", own, other)] == [
        True,
        True,
        True,
        False,
    ]
    assert f"/admin/tasks/{own}" in links(ui.get(f"{ROOT}/records/negative.knowledge/{own}"))
    for suffix in ("", "?version=1", "/download"):
        ui.get(f"{ROOT}/records/negative.knowledge/{other}{suffix}", 404)


def test_every_page_but_search_needs_the_store_scope(service, ui_client):
    admin = ui_client(service.key(scopes=["admin"]))
    guest = ui_client()
    for route in routes():
        for path in paths(route, STORED) if route.template.startswith(ROOT) else ():
            assert "store" in admin.get(path, 200 if route.template.endswith("/search") else 403).text
            guest.get(path, 401)


def test_a_sign_in_link_opens_the_store(store, ui_client):
    token = store._transport.sign_in_token(sign_in.Recipient("ana", None))
    assert ROOT in links(ui_client(token).get(ROOT))
