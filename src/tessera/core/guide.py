"""Load `guide.md`, the one-page guide for agents that work on tasks.

The CLI prints the guide, the service serves it, and agent programs install it as a skill.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Final

MEDIA_TYPE: Final = "text/markdown; charset=utf-8"
_DESCRIPTION: Final = (  # must not contain a colon, so that it is valid YAML without quotes
    "Work on the tasks of a Tessera queue with claim, heartbeat, submit, split, park and release. Use it "
    "when asked to work on a queue, or when a task comes with a fencing token."
)


@cache
def text() -> str:
    """Return the one-page guide for workers and agents, as Markdown."""
    return Path(__file__).with_name("guide.md").read_text(encoding="utf-8")


def skill(name: str) -> str:
    """Return Tessera's usage guide for agents as a SKILL.md file, for a skill called `name`.

    Agent programs read the front matter at startup and load the rest on demand.
    """
    return f"---\nname: {name}\ndescription: {_DESCRIPTION}\n---\n\n{text()}"
