"""Fixtures that drive a real service with a real browser."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Literal
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, BrowserContext, Page, Response, expect, sync_playwright

from tessera.server.pages.sessions import split_prefix
from tests.server.browser.sample import fill
from tests.server.running import HOST, RunningService, serving

AXE = Path(__file__).parents[3] / ".venv" / "axe" / "axe.min.js"
# The headless shell renders like Chromium, but does not build a browser window for each context.
BROWSERS = ("chromium-headless-shell", "chromium", "google-chrome")
HOST_NAME = "queue.test"  # leads to HOST, but the browser treats it as another machine
WAIT_MS = 60_000
Scheme = Literal["light", "dark"]
VARIANTS: tuple[tuple[int, Scheme], ...] = ((1_440, "light"), (390, "dark"), (1_440, "dark"), (390, "light"))
expect.set_options(timeout=WAIT_MS)


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Serve a busy store for the module, and check afterwards that the log has no tracebacks."""
    directory = tmp_path_factory.mktemp("service")
    fill(directory / "store.db", tasks=150)
    with serving(directory) as running:
        yield running
        assert "Traceback" not in running.log.read_text()


@contextmanager
def chromium() -> Iterator[Browser]:
    """Launch Chromium in headless mode. Its sandbox is unavailable to root."""
    program = next(filter(None, map(shutil.which, BROWSERS)), None)
    assert program is not None, "run `make tools-service`"
    with sync_playwright() as playwright:
        arguments = [f"--host-resolver-rules=MAP {HOST_NAME} {HOST}", "--no-proxy-server"]
        if os.getuid() == 0:
            arguments.append("--no-sandbox")
        browser = playwright.chromium.launch(executable_path=program, args=arguments)
        yield browser
        browser.close()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Share one browser per module, because no other test can run an event loop while it is open."""
    with chromium() as browser:
        yield browser


@pytest.fixture
def open_page(service: RunningService, browser: Browser) -> Iterator[Callable[..., Page]]:
    """Open pages in separate browser contexts, and check afterwards that none logged a console error."""
    contexts: list[BrowserContext] = []
    console_errors: list[str] = []

    def open_page(path: str, **options: Any) -> Page:
        context = browser.new_context(base_url=f"http://{HOST}:{service.port}", **options)
        contexts.append(context)
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        page.on("console", lambda message: console_errors.append(message.text))
        page.on("pageerror", lambda error: console_errors.append(str(error)))
        page.on("dialog", lambda dialog: (console_errors.append(dialog.message), dialog.dismiss()))
        page.goto(path)
        return page

    yield open_page
    for context in contexts:
        context.close()
    refused = "Failed to load resource: the server responded with a status of"  # tests cause these
    assert [text for text in console_errors if not text.startswith(refused)] == []


def sign_in(page: Page, key: str) -> None:
    """Sign in using only the keyboard."""
    page.get_by_label("API key").focus()
    page.keyboard.type(key)
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Sign out").wait_for()
    page.wait_for_load_state()  # the page is visible before its deferred scripts have run


def visit(page: Page, path: str) -> Response | None:
    """Open a page under the session's path prefix, if there is one."""
    prefix, _ = split_prefix(urlsplit(page.url).path)
    return page.goto(prefix + path)


def show_as(page: Page, width: int, scheme: Scheme) -> None:
    """Set the page's width and colour scheme."""
    page.set_viewport_size({"width": width, "height": 900})
    page.emulate_media(color_scheme=scheme)


def violations(page: Page, *rules: str) -> list[str]:
    """Return the page's axe-core violations, for all rules or the given ones.

    The script is injected by the test, because the page's Content Security Policy would block it.
    """
    assert AXE.is_file(), "run `make tools-service`"
    if not page.evaluate("() => 'axe' in window"):
        page.evaluate("axe => { (0, eval)(axe); }", AXE.read_text(encoding="utf-8"))
    # Every rule still runs. Describing and transferring the elements that pass would take most of the time.
    options = {"resultTypes": ["violations"], **({"runOnly": list(rules)} if rules else {})}
    found = page.evaluate("async options => (await axe.run(options)).violations", options)
    return [
        f"{violation['id']} ({violation['impact']}): {node['target']} {node['failureSummary']}"
        for violation in found
        for node in violation["nodes"]
    ]
