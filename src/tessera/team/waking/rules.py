"""The rules that say which agents to wake, when, and with what text.

A *wake* is a prompt to an idle agent, and an *endpoint* is an agent's session in the wake service.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from tessera.core.documents.toml_documents import parse_toml
from tessera.core.names import EVENT_TYPES
from tessera.core.text.text_decoding import decoded
from tessera.wake import client, states
from tessera.wake.errors import AmbiguousEndpoint, InvalidRequest, Unavailable
from tessera.wake.limits import BODY_BYTES_MAX
from tessera.wake.protocol import Name

READY: Final = "ready"  # in `on`: a task can be claimed
ANY: Final = "any"  # as `endpoint`: the bridge chooses among the repository's agents
SENDER: Final = {"client_id": "tessera-bridge", "sender_repo": "operator", "provenance": "bridge"}
_PLACEHOLDERS: Final = "use {event}, {queue}, {task_id} or {seq}"
_WORK_TEXT: Final = (
    "The Tessera queue {queue} has work for you, such as task {task_id}. Claim a task, do it and submit the "
    "result, and repeat until none is ready. Use your Tessera tools, or else run `tessera guide`."
)
Endpoint = dict[str, Any]  # as the wake service lists it


class Rule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A `[[rule]]` table. `wake` is a repository. Without `endpoint`, it must have exactly one agent."""

    name: Annotated[str, msgspec.Meta(pattern=r"^[a-z0-9][a-z0-9_.-]{0,63}$")]
    wake: Name
    on: str | list[str] = READY
    queue: str | None = None
    kind: str | None = None
    endpoint: Name | None = None
    text: Annotated[str, msgspec.Meta(min_length=1, max_length=4_000)] = (
        "Task {task_id} on queue {queue}: {event}."
    )

    @property
    def triggers(self) -> set[str]:
        """The names in `on`."""
        return {self.on} if isinstance(self.on, str) else set(self.on)

    def render(self, event: str, queue: str, task_id: str, seq: int) -> str:
        """Fill in the placeholders of the text, and truncate it to the size limit of a wake."""
        text = self.text.format_map({"event": event, "queue": queue, "task_id": task_id, "seq": seq})
        return text.encode()[:BODY_BYTES_MAX].decode(errors="ignore")


class _RulesFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    rule: Annotated[list[Rule], msgspec.Meta(min_length=1, max_length=100)]


def queue_rule(queue: str, repo: str) -> Rule:
    """Return the rule that asks any idle agent in a repository to work on a queue."""
    return Rule(queue, repo, queue=queue, endpoint=ANY, text=_WORK_TEXT)


def load_rules(path: Path) -> list[Rule]:
    """Load rules from a TOML file.

    Raises `InvalidRequest` for an invalid rule, a duplicate name or an unknown placeholder.
    """
    try:
        rules = msgspec.convert(parse_toml(decoded(path.read_bytes())), _RulesFile).rule
        for rule in rules:
            if unknown := rule.triggers - {READY, *EVENT_TYPES}:
                raise ValueError(
                    f"unknown event {min(unknown)!r} in a rule's `on` field; valid events: ready, "
                    f"{', '.join(EVENT_TYPES)}"
                )
            rule.render("enqueued", "queue", "task", 1)
    except OSError as error:
        raise InvalidRequest(f"cannot read {path}: {error.strerror}") from error
    except (LookupError, AttributeError, TypeError) as error:
        raise InvalidRequest(f"{path}: unknown placeholder {error} in `text`; {_PLACEHOLDERS}") from error
    except (msgspec.ValidationError, ValueError) as error:
        raise InvalidRequest(f"{path}: {error}") from error
    if len({rule.name for rule in rules}) != len(rules):
        raise InvalidRequest(f"{path}: rule names must be unique")
    return rules


def recipients(live: list[Endpoint], repo: str, wanted: str | None) -> list[Endpoint]:
    """Return those of the `live` endpoints that match a rule's `wake` and `endpoint`.

    Raises `Unavailable` if there are none, and `AmbiguousEndpoint` if the rule does not allow a choice.
    """
    matches = [endpoint for endpoint in live if repo in endpoint["repos"]]
    if wanted in (None, ANY):
        matches = [endpoint for endpoint in matches if states.MAIL_ONLY not in endpoint.get("target", ())]
    if wanted is None:
        matches = [endpoint for endpoint in matches if endpoint["kind"] != states.FOUND_KIND] or matches
    elif wanted != ANY:
        matches = client.endpoints_named(matches, wanted)
    if not matches:
        agent = "agent" if wanted in (None, ANY) else f"agent named {wanted}"
        raise Unavailable(f"no {agent} is running in the repository {repo} yet: start one there")
    if len(matches) > 1 and wanted != ANY:
        raise AmbiguousEndpoint(
            f'{len(matches)} agents are running in the repository {repo}: set `endpoint = "any"` in the '
            f"rule, or name one of them: {', '.join(endpoint['name'] for endpoint in matches)}"
        )
    return matches


def reports_busy(endpoint: Endpoint) -> bool:
    """Return True if an agent has last reported that it is working or waiting for its user."""
    return endpoint["activity"] in ("busy", "blocked", "typing")
