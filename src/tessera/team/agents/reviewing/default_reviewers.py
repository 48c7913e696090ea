"""Choose the reviewer of a lead's change for which none is named.

Why: docs/decisions/team.md#a-lead-starts-the-teams-agents
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from tessera.changes.stored import Checkpoint
from tessera.repository.config import Agents
from tessera.team.agents.launching.logins import login_of


def default_reviewers(
    blocks: Iterable[Agents], author: Checkpoint, environ: Mapping[str, str]
) -> list[Agents]:
    """Return one block for each program that may review the work of `author`, in the order of preference.

    Other programs that are logged in come first, and the author's program last. A command cannot review,
    because it is written for another prompt.
    """
    programs = [block for block in blocks if block.program]
    others = _logged_in((block for block in programs if block.executable != author.program), environ)
    own = [block for block in programs if block.executable == author.program]
    own.sort(key=lambda block: block.model != author.model)
    return [*others, *own[:1]] or programs[:1]


def describe_default_review(blocks: Iterable[Agents], environ: Mapping[str, str]) -> str:
    """Return one line on who reviews the changes of `blocks`."""
    programs = [block for block in blocks if block.program]
    if not programs:
        return "by no agent, because only commands are set up"
    names = [block.executable for block in _logged_in(programs, environ)]
    if len(names) > 1:
        return f"every change, by a program other than its author ({' or '.join(names)})"
    return f"every change, by {names[0] if names else 'its own program'} in a fresh conversation"


def _logged_in(blocks: Iterable[Agents], environ: Mapping[str, str]) -> list[Agents]:
    """Return a block of each program that may be logged in. Those that certainly are come first."""
    kinds = {block: login_of(block.executable, environ, block.model).kind for block in blocks}
    first: dict[str, Agents] = {}
    for block in sorted(kinds, key=lambda block: kinds[block] == "other"):
        if kinds[block] != "none":
            first.setdefault(block.executable, block)
    return list(first.values())
