"""Find the agents that a rule may wake."""

from __future__ import annotations

from typing import Any

from tessera.team.waking.rules import ANY
from tessera.wake import addressing, states
from tessera.wake.errors import AmbiguousEndpoint, Unavailable

Endpoint = dict[str, Any]  # as the wake service lists it


def recipients(live: list[Endpoint], repo: str, wanted: str | None) -> list[Endpoint]:
    """Return those of the `live` endpoints that match a rule's `wake` and `endpoint`.

    Raises `Unavailable` if there are none, and `AmbiguousEndpoint` if the rule does not allow a choice.
    """
    found = [each for each in live if repo in each["repos"]]
    if wanted in (None, ANY):
        found = [each for each in found if states.MAIL_ONLY not in each.get("target", ())]
    if wanted is None:
        found = [each for each in found if each["kind"] != states.FOUND_KIND] or found
    elif wanted != ANY:
        found = addressing.named(found, wanted)
    if not found:
        agent = "agent" if wanted in (None, ANY) else f"agent named {wanted}"
        raise Unavailable(f"no {agent} is running in the repository {repo} yet: start one there")
    if len(found) > 1 and wanted != ANY:
        raise AmbiguousEndpoint(
            f'{len(found)} agents are running in the repository {repo}: set `endpoint = "any"` in the rule, '
            f"or name one of them: {', '.join(each['name'] for each in found)}"
        )
    return found


def reports_busy(endpoint: Endpoint) -> bool:
    """Return True if an agent has last reported that it is working or waiting for its user."""
    return endpoint["activity"] in ("busy", "blocked", "typing")
