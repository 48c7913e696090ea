"""What agents write can neither run nor load anything, and fits a phone."""

from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect

import tessera
from tests.server.browser.conftest import sign_in, violations, visit
from tests.server.pages.sign_in_command import run
from tests.server.pages.team_sample import ANSWER, CLAUDE, delegate, serving_team

# Every address is the test's own service, or its other name.
HOSTILE = f"""{ANSWER}
<script>window.ran = true</script><img src="/loaded" onerror="window.ran = true">
<iframe src="/loaded"></iframe><link rel="stylesheet" href="/loaded"><svg onload="window.ran = true">
<style>body {{ background: url(/loaded) }}</style><meta http-equiv="refresh" content="0;url=/loaded">

![a](/loaded) ![b](http://queue.test/loaded) [c](javascript:window.ran=true) <javascript:window.ran=true>
[d](data:text/html,x) [e](http://queue.test/"onmouseover="window.ran=true "\\" onfocus=\\"window.ran=true")

```"><img src=/loaded>
</pre><img src=/loaded>
```
"""
HARMLESS = set("p br a strong em code pre ul ol li table thead tbody tr th td".split())  # noqa: SIM905
PAGES = ["/admin", "/work", "/admin/tasks/review", "/admin/tasks/hostile", "/work/tasks/hostile"]


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with serving_team(tmp_path_factory.mktemp("service"), HOSTILE, HOSTILE) as running:
        with tessera.open(running.store) as store:
            delegate(store, "hostile", HOSTILE, CLAUDE)
            store.note(HOSTILE, "hostile", worker=CLAUDE)
            store.park("hostile", 1, HOSTILE)
        yield running


@pytest.mark.parametrize("bypass_csp", [False, True], ids=["with the policy", "without it"])
def test_text_from_agents_is_inert(service, open_page, bypass_csp):
    page = open_page("/admin", bypass_csp=bypass_csp, viewport={"width": 390, "height": 800})
    sign_in(page, run(service).stdout.strip())
    requested = []
    page.on("request", lambda request: requested.append(request.url))
    for path in PAGES:
        visit(page, path)
        expect(page.locator(".markdown table").first).to_be_visible()
        expect(page.locator(".markdown", has_text="<script>window.ran").first).to_be_visible()
        elements = page.locator(".markdown *")
        assert set(elements.evaluate_all("all => all.map(each => each.localName)")) <= HARMLESS
        attributes = elements.evaluate_all("all => all.flatMap(each => each.getAttributeNames())")
        assert set(attributes) <= {"class", "href", "title", "rel", "tabindex"}
        links = page.locator(".markdown a").evaluate_all("all => all.map(each => each.protocol)")
        assert set(links) == {"http:", "https:"}
        assert page.evaluate("() => window.ran") is None
        assert page.evaluate("() => document.documentElement.scrollWidth") <= 390
        assert bypass_csp or violations(page) == []
    assert {urlsplit(url).netloc for url in requested} == {urlsplit(page.url).netloc}
    assert not [url for url in requested if "loaded" in url]
