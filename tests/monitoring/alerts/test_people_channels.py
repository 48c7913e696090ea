"""Users' text reaches email and chat literally, through the real Apprise."""

from __future__ import annotations

import html
import json
import re
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from markdown_it import MarkdownIt

from tessera.library import Tessera
from tessera.monitoring.alerts import channels
from tessera.testing import World
from tests.monitoring.alerts.mail_server import MailServer
from tests.monitoring.alerts.polling import ManualNotifier, park_with
from tests.monitoring.alerts.receiver import Receiver
from tests.support.reviews import park_for_review

pytestmark = pytest.mark.filterwarnings("ignore:'imghdr' is deprecated:DeprecationWarning")  # by Apprise

COMMAND = "make <in.txt; touch marker >out.txt\nline 1, in <module>: a<b && List<int> &amp;"
MARKDOWN = "@channel <@123> rm *.a *.b [click](http://127.0.0.1/x)\n```\n# __init__ ````` ann@example.org"
Deliver = Callable[..., None]


@pytest.fixture
def deliver(store: Tessera, world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Deliver:
    """A function that asks questions and sends their alerts to an Apprise URL."""
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setattr("apprise.URLBase.throttle", lambda *args, **kwargs: None)
    store.define_queue("q")

    def deliver(url: str, *questions: str) -> None:
        file = tmp_path / "alerts.toml"
        file.write_text(
            f'pages = "http://127.0.0.1:1"\n[channels.people]\napprise = "{url}"\n'
            '[[rules]]\nwhen = "question"\ntell = ["people"]\n'
        )
        park_with(store, questions)
        with closing(ManualNotifier(store, str(file), world)) as notifier:
            notifier.poll()
        assert all(alert.sent[0].told_at for alert in store.alerts().alerts)

    return deliver


@pytest.fixture
def chat() -> Iterator[Receiver]:
    """A server for chat webhooks."""
    with closing(Receiver(status=200)) as receiver:
        yield receiver


def posts(chat: Receiver, field: str) -> list[str]:
    """Return one field of each JSON document that the server received."""
    return [json.loads(body)[field] for body in chat.unsigned]


def code_blocks(post: str) -> str:
    """Return the text of a post's code blocks as CommonMark parses them, without zero-width spaces."""
    blocks = (token.content.removesuffix("\n") for token in MarkdownIt().parse(post) if token.type == "fence")
    return "".join(blocks).replace("\u200b", "")


@pytest.mark.costly
@pytest.mark.parametrize("option", ["", "&format=html"])
def test_email_shows_the_question_as_written(deliver: Deliver, option: str) -> None:
    """Angle brackets and line breaks survive in the plain part, and are escaped in an HTML part."""
    with closing(MailServer()) as server:
        url = f"mailto://127.0.0.1:{server.port}?from=a@example.org&to=b@example.org{option}"
        deliver(url, f"{COMMAND}\n{MARKDOWN}")

    (message,) = server.messages
    if option:
        page = message.get_body(("html",)).get_content()
        assert set(re.findall("<[^>]*>", page)) == {"<br/>"}
        text = html.unescape(page.replace("<br/>", "\n")).replace("\xa0", " ")
    else:
        assert message.get_content_type() == "text/plain"
        text = message.get_content().replace("\r\n", "\n")
    assert f"{COMMAND}\n{MARKDOWN}" in text


def test_mattermost_gets_a_code_block_without_mentions(deliver: Deliver, chat: Receiver) -> None:
    """The text cannot end its block or notify anyone; only the link to the web UI is outside the block."""
    deliver(f"mmost://127.0.0.1:{chat.port}/token", f"\x1b[1;31m{MARKDOWN}\x1b[0m")

    (post,) = posts(chat, "text")
    assert MARKDOWN in code_blocks(post)
    assert re.findall(r"\w*@\w+", post) == ["ann@example"]
    _title, link = (token.content for token in MarkdownIt().parse(post) if token.type == "inline")
    assert link.startswith("http://127.0.0.1:1/")


def test_a_review_alert_has_the_command_and_the_page(
    deliver: Deliver, chat: Receiver, store: Tessera
) -> None:
    question_id = park_for_review(store, "code", "fix")
    deliver(f"json://127.0.0.1:{chat.port}/")

    (title,) = posts(chat, "title")
    (post,) = posts(chat, "message")
    assert '"Fix the parser" needs review' in title
    assert "Review with: tessera answer fix" in post
    assert f"/work/reviews/{question_id}" in post


def test_control_characters_cannot_hide_part_of_a_question(deliver: Deliver, chat: Receiver) -> None:
    """Only colors are dropped. Other sequences are shown, and so is the truncation of a long question."""
    deliver(f"json://127.0.0.1:{chat.port}/", "\x1b[31mls\x1b[0m \x1b]; rm x\x07\r\u202e" + "y" * 600)

    (post,) = posts(chat, "message")
    assert r"ls \x1b]; rm x\x07\r\u202eyyy" in post
    assert "y… [truncated]" in post


def test_discord_gets_long_messages_in_whole_posts(
    deliver: Deliver, chat: Receiver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each post is within Discord's 2,000 characters, and no question is lost or leaves its code block."""
    monkeypatch.setattr("apprise.plugins.discord.NotifyDiscord.notify_url", chat.url + "s")
    questions = [f"{number}{MARKDOWN * 5}" for number in range(9)]
    deliver(f"discord://{'1' * 24}/{'t' * 64}", *questions, "\x01" * 600)

    sent = posts(chat, "content")
    assert max(map(len, sent)) <= 2_000
    shown = "".join(map(code_blocks, sent))
    assert [question for question in questions if question not in shown] == []
    assert shown.count(r"\x01") == 600


@pytest.mark.parametrize(("option", "is_split"), [("", True), ("?overflow=upstream", False)])
def test_long_messages_are_split_unless_the_url_says_otherwise(
    deliver: Deliver, chat: Receiver, option: str, is_split: bool
) -> None:
    """Rocket.Chat accepts 1,000 characters, and Apprise escapes its Markdown but not its mentions."""
    deliver(f"rocket://web/token@127.0.0.1:{chat.port}{option}", *["@all *now* " + "x" * 400] * 4)

    sent = posts(chat, "text")
    assert (max(map(len, sent)) <= 1_000) is is_split
    assert "".join(sent).count("@\u200ball") == "".join(sent).count(r"\*now\*") == 4


def test_apprise_knows_the_listed_chat_services() -> None:
    """A service that Apprise renames would silently lose its protection."""
    from apprise.plugins import N_MGR

    plugins: list[Any] = list(N_MGR.plugins())
    assert channels.HAVE_MENTIONS - {str(plugin.service_name) for plugin in plugins} == set()
