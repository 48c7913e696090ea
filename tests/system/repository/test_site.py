"""Build the documentation site, and check its links, navigation, rendering and search."""

from __future__ import annotations

import os
import re
import threading
from collections import Counter
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote_plus, unquote, urlsplit

import pytest
from markdown_it import MarkdownIt
from playwright.sync_api import Page, expect

from docs import website
from tests.server.browser.conftest import chromium

pytestmark = pytest.mark.external


WAIT_MS = 180_000  # for Mermaid and the search index to load on a busy machine
BLOCKS = ("table", "tr", "li", "ul", "ol", "pre", "h1", "h2", "h3", "blockquote")
SEARCHES = {
    **dict.fromkeys(("retry", "backoff", "dead letter", "at-least-once", "idempotency"), "retries"),
    "deduplicate": "tasks",
    **dict.fromkeys(("rate limit", "concurrency"), "limits"),
    "cron": "schedules",
}


class Document:
    """The ids, links and loaded resources of an HTML document, and the block elements of its article."""

    def __init__(self, html: str) -> None:
        # The generator quotes attributes and escapes `<` in text. Python's HTML parser is ten times slower.
        self.ids = set(re.findall(r'<[^<>]*\sid="([^"]+)"', html))
        self.links = set(re.findall(r'<a\b[^<>]*\shref="([^"]+)"', html))
        self.resources = set(re.findall(r'<(?!a\b)[^<>]*\s(?:href|src)="([^"]+)"', html))
        article = html.partition("<article")[2].partition("</article>")[0]
        self.blocks = Counter(re.findall(rf"<({'|'.join(BLOCKS)})[ >]", article))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the site, as `make site` does."""
    directory = tmp_path_factory.mktemp("docs").resolve() / "site"
    website.build(directory)
    return directory


@pytest.fixture(scope="module")
def documents(site: Path) -> dict[Path, Document]:
    """Parse every page of the site."""
    return {path: Document(path.read_text(encoding="utf-8")) for path in site.rglob("*.html")}


@pytest.fixture
def page(site: Path) -> Iterator[Page]:
    """Open the site in a browser. Requests to other hosts are blocked, and fail the test."""
    handler = partial(SimpleHTTPRequestHandler, directory=site)
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server, chromium() as browser:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/"
        page = browser.new_page(base_url=url)
        page.set_default_timeout(WAIT_MS)  # the search field appears only once the index has loaded
        problems: list[str] = []
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.route(
            re.compile(f"^(?!{re.escape(url)})"),
            lambda route: (problems.append(route.request.url), route.abort()),
        )
        yield page
        server.shutdown()
        assert problems == []


def test_every_page_is_in_the_navigation_and_no_generator_is_published(site: Path) -> None:
    """The navigation lists each page but the design decisions, and the site has no Python files."""
    pages = {path.relative_to(website.DOCS).as_posix() for path in website.DOCS.rglob("*.md")}
    decisions = {name for name in pages if name.startswith("decisions/")}

    assert all((site / name).exists() for name in decisions), "link it from docs/decisions/README.md"
    assert pages - decisions - website.navigation().keys() == set(), "add it to docs/zensical.toml"
    assert [*site.rglob("*.py"), *site.glob("repository/docs/*.py.*")] == []


def test_links_and_anchors_resolve(site: Path, documents: dict[Path, Document]) -> None:
    """Every link within the site has a target, and no page loads anything from another host."""
    index = documents[site / "index.html"]
    broken = []
    for path, document in documents.items():
        for link in document.links | document.resources:
            url = urlsplit(link)
            base = site if url.path.startswith("/") else path.parent  # only the 404 page has absolute links
            target = Path(os.path.normpath(base / unquote(url.path).lstrip("/"))) if url.path else path
            if url.scheme or url.netloc:
                is_valid = link not in document.resources
            else:
                is_valid = unquote(url.fragment) in documents[target].ids if url.fragment else target.exists()
            if not is_valid:
                broken.append((str(path.relative_to(site)), link))

    assert "tutorials/install.html" in index.links
    assert "pictures/peers.svg" in documents[site / "performance.html"].resources
    assert broken == []


def test_pages_have_the_same_structure_as_on_github(site: Path, documents: dict[Path, Document]) -> None:
    """The site's Markdown parser is stricter: it needs a blank line before a list, and four-space indents."""
    github = MarkdownIt("commonmark").enable("table").disable("inline")
    different = {}
    for name in website.navigation():
        expected = Document(f"<article>{github.render((site / name).read_text(encoding='utf-8'))}").blocks
        found = documents[site / name.replace("README.md", "index.md").replace(".md", ".html")].blocks
        if found != expected:
            different[name] = {
                tag: (expected[tag], found[tag]) for tag in BLOCKS if found[tag] != expected[tag]
            }

    assert different == {}


def test_llms_txt_links_to_the_markdown_of_every_page(site: Path) -> None:
    """`llms.txt` has a title, a summary, and sections with one line per page."""
    title, summary, *lines = filter(None, (site / "llms.txt").read_text(encoding="utf-8").splitlines())
    entries = [
        re.fullmatch(r"- \[(.+?)\]\((\S+)\)(: [^|#]+\.)?", line) for line in lines if line[:3] != "## "
    ]

    assert (title, summary[:2]) == ("# Tessera", "> ")
    assert [entry and entry[2] for entry in entries] == list(website.navigation())
    for entry in filter(None, entries):
        assert (site / entry[2]).read_text(encoding="utf-8").startswith(f"# {entry[1]}\n")


def test_diagrams_and_search_work_in_a_browser(page: Page) -> None:
    """Diagrams are drawn, and a search for a common term has its guide among the first three results."""
    page.goto("reference/states.html")
    expect(page.locator("div.mermaid")).to_have_count(2, timeout=WAIT_MS)

    page.goto("index.html")
    page.locator(".md-search__button").click()
    for term, guide in SEARCHES.items():
        page.get_by_role("combobox").fill(term)
        first_results = page.locator("ol > li:nth-child(-n+3)")
        # A result's link includes the search term, so earlier results do not match.
        link = f'a[href*="guides/{guide}.html?h={quote_plus(term)}"]'
        expect(first_results.locator(link).first, term).to_be_visible(timeout=WAIT_MS)
