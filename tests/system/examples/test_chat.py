"""The chat example in Chromium, with the real `openai` SDK and the example's scripted model."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

import tessera
from tests.service.browser.conftest import chromium
from tests.support.streams import events_of, shown
from tests.support.waiting import until

ROOT = Path(__file__).parents[3]
WAIT_MS = 60_000  # includes the start of a worker on a busy machine
STORY = re.compile(r"^Once upon a time(?!.*Once).* exactly once\.$")
# The example, with a model that stalls a few words into its first reply, so that a kill always interrupts it.
CHAT = """
import asyncio, itertools, runpy, types
from examples.chat import scripted_model
words = itertools.count()
scripted_model.asyncio = types.SimpleNamespace(sleep=lambda _: asyncio.sleep(600 if next(words) == 4 else 0))
runpy.run_module("examples.chat", run_name="__main__")
"""


@pytest.fixture
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.fixture
def log(browser: Browser, tmp_path: Path) -> Iterator[Path]:
    """Start the example without an API key, and yield its log. It must stop cleanly while a page is open."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("OPENAI_")}
    env["TESSERA_STORE"], path = str(tmp_path / "store.db"), tmp_path / "log"
    command = [sys.executable, "-c", CHAT, "--port=0"]
    with (
        path.open("w") as file,
        subprocess.Popen(command, cwd=ROOT, env=env, stdout=file, stderr=file, process_group=0) as process,
    ):
        try:
            until(lambda: "kill -9" in path.read_text() or process.poll() is not None)
            assert process.poll() is None, path.read_text()
            yield path
            process.terminate()
            process.wait(60)
            with pytest.raises(ProcessLookupError):
                os.killpg(process.pid, 0)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    assert "Traceback" not in path.read_text()


@pytest.fixture
def page(browser: Browser, log: Path) -> Iterator[Page]:
    """Open a new chat, and check afterwards that its script raised no error."""
    errors: list[Exception] = []
    page = browser.new_page()
    page.set_default_timeout(WAIT_MS)
    page.on("pageerror", lambda error: errors.append(error))
    page.goto(re.findall(r"Open (\S+)", log.read_text())[0])
    yield page
    assert errors == []


def send(page: Page, text: str) -> None:
    page.get_by_label("Message").fill(text)
    with page.expect_response("**/messages") as sent:
        page.get_by_role("button", name="Send").click()
    assert sent.value.ok


def expect_conversation(page: Page, paragraphs: list[str | re.Pattern[str]]) -> None:
    expect(page.get_by_role("log").locator("p")).to_have_text(paragraphs, timeout=WAIT_MS)


def test_a_conversation_with_a_crash_an_approval_and_a_budget(page: Page, log: Path, tmp_path: Path) -> None:
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("chat", heartbeat_seconds=30, miss_limit=10)
        send(page, "Tell me a story")
        chat_id = page.url.partition("#")[2]
        until(lambda: "Once upon" in shown(events_of(store, chat_id)))
        os.kill(int(re.findall(r"kill -9 (\d+)", log.read_text())[0]), signal.SIGKILL)
        assert "exactly once" not in shown(events_of(store, chat_id))
        store.release(chat_id, store.task(chat_id).fencing_token)  # instead of waiting for the expiry
        send(page, "Refund order 7")
        page.reload()

        expected = ["Tell me a story", STORY, "Refund order 7"]
        expect_conversation(page, expected)
        assert "reset" in [event.type for event in events_of(store, chat_id)]

        expect(page.get_by_text("Refund order 7?")).to_be_visible(timeout=WAIT_MS)
        assert "refund" not in [step.name for step in store.steps(chat_id).steps]
        page.get_by_role("button", name="Approve").click()
        expected += ["Order 7 is refunded."]
        expect_conversation(page, expected)

        send(page, "Thanks")
        expect(page.get_by_text(re.compile(r"has spent \$0\.011\d* of \$0\.01,"))).to_be_visible(
            timeout=WAIT_MS
        )
        expect_conversation(page, expected)
        page.get_by_role("button", name="Allow more").click()
        expected += ["Thanks", "You said: Thanks"]
        expect_conversation(page, expected)
        expect(page.get_by_text("Spent $0.015")).to_be_visible()
        expect(page.locator("#queued p, #questions p")).to_have_count(0)

        page.reload()
        expect_conversation(page, expected)
