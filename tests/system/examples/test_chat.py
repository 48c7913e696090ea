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
from tests.server.browser.conftest import chromium
from tests.support.waiting import until

ROOT = Path(__file__).parents[3]
WAIT_MS = 60_000  # includes the start of a worker on a busy machine
STORY = re.compile(r"^Once upon a time(?!.*Once).* exactly once\.$")
REPORT = re.compile(r"^There is more to say about (\w+) than a scripted model will ever know\.$")
# The example, with a model that stalls a few words into its first two replies, for a stop and a kill.
CHAT = """
import asyncio, itertools, runpy, types
from examples.chat import scripted_model
words = itertools.count()
scripted_model.asyncio = types.SimpleNamespace(sleep=lambda _: asyncio.sleep(600 * (next(words) in (4, 9))))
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
    env["TESSERA_STORE"] = str(tmp_path / "store.db")
    path = tmp_path / "log"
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


def test_two_tenants_with_a_stop_a_crash_children_and_budgets(page: Page, log: Path, tmp_path: Path) -> None:
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("chat", heartbeat_seconds=30, miss_limit=10)
        send(page, "Tell me a story")
        chat_id = page.url.partition("chat=")[2]
        expected = ["Tell me a story", "Once upon a time"]
        expect_conversation(page, expected)
        page.get_by_role("button", name="Stop").click()
        expect(page.locator(".stopped")).to_have_text("Once upon a time", timeout=WAIT_MS)

        send(page, "Another story")
        expect_conversation(page, [*expected, "Another story", "Once upon a time"])
        os.kill(int(re.findall(r"kill -9 (\d+)", log.read_text())[0]), signal.SIGKILL)
        store.release(chat_id, store.task(chat_id).fencing_token)  # instead of waiting for the expiry
        send(page, "Research tea and coffee")
        expected += ["Another story", STORY, "Research tea and coffee"]
        expect_conversation(page, expected)

        page.get_by_role("button", name="Approve").click()
        expected += [REPORT, REPORT, "The reports are above."]
        expect_conversation(page, expected)
        assert {REPORT.match(text)[1] for text in page.locator(".report").all_inner_texts()} == {
            "tea",
            "coffee",
        }

        for text in "abc":
            send(page, text)
            expected += [text, f"You said: {text}"]
        send(page, "Thanks")
        until(lambda: store.budget("tenant", "north").question_id)
        question_id = store.budget("tenant", "north").question_id
        expect(page.get_by_text("until an operator allows more")).to_be_visible(timeout=WAIT_MS)
        expect_conversation(page, expected)
        expect(page.locator("#questions p")).to_have_count(0)
        site = page.url.partition("?")[0]
        own_answer = page.request.post(
            f"{site}north/chats/{chat_id}/questions/{question_id}", data={"value": True}
        )
        assert own_answer.status == page.request.get(f"{site}south/chats/{chat_id}/events").status == 404

        page.get_by_role("link", name="south").click()
        expect(page.get_by_text("Spent $0.0000")).to_be_visible(timeout=WAIT_MS)
        send(page, "Hello")
        expect_conversation(page, ["Hello", "You said: Hello"])
        expect(page.locator("#chats a")).to_have_text(["Hello"], timeout=WAIT_MS)

        store.answer(question_id, "allow")
        page.get_by_role("link", name="north").click()
        page.get_by_role("link", name="Tell me a story").click()
        expect_conversation(page, [*expected, "Thanks", "You said: Thanks"])
        expect(page.locator(".stopped")).to_have_count(1)
