"""Stop chat services from interpreting users' text as Markdown or as mentions.

In a chat message, `rm *.a *.b` can lose its asterisks, and `@channel` can notify everyone. Apprise, the
library that sends the alerts, never disables mentions, and it escapes Markdown only for some services. For
the other services that render Markdown, messages are sent in code blocks.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from tessera.monitoring.alerts.messages import Section

# Services are identified by Apprise's `service_name`.
RENDER_MARKDOWN: Final = frozenset(
    {"Discord", "Fluxer", "Guilded", "Mattermost", "Nextcloud Talk", "Ryver", "Stoat", "Zulip"}
)
HAVE_MENTIONS: Final = RENDER_MARKDOWN | {"Matrix", "Rocket.Chat", "Slack", "Telegram"}
_ZERO_WIDTH_SPACE: Final = "\u200b"
# does not match most email addresses
_MENTION: Final = re.compile(r"(?<![^\W_])@(?=\S)|@(?=everyone|here|room)")
_FENCE: Final = "```"
_INSIDE_FENCE: Final = re.compile(r"`(?=``)")


def without_mentions(text: str) -> str:
    """Put an invisible character after each `@` that would notify a person or a channel."""
    return _MENTION.sub(f"@{_ZERO_WIDTH_SPACE}", text)


def code_block_posts(sections: Iterable[Section], chars_max: int) -> list[str]:
    """Format sections as code blocks, in posts of at most `chars_max` characters.

    A code block never spans two posts. Links stay outside the blocks, so that they remain clickable.
    """
    posts: list[str] = []
    for block in _blocks(sections, chars_max - 2 * len(f"{_FENCE}\n")):
        if posts and len(posts[-1]) + 1 + len(block) <= chars_max:
            posts[-1] += f"\n{block}"
        else:
            posts.append(block)
    return posts


def _blocks(sections: Iterable[Section], chars_max: int) -> Iterator[str]:
    for section in sections:
        text = _INSIDE_FENCE.sub(f"`{_ZERO_WIDTH_SPACE}", section.text)
        for start in range(0, len(text), chars_max):
            yield f"{_FENCE}\n{text[start : start + chars_max]}\n{_FENCE}"
        if section.link is not None:
            yield section.link
