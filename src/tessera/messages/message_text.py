"""The text format of a delivered message: header lines, then the body. Parsing is lenient.

Header values are not quoted or escaped, so callers must validate each one with `naming.require_line`
before rendering.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct


class Parsed(Struct, frozen=True):
    """A parsed message. Missing headers are None."""

    body: str
    from_: str | None = None
    from_id: str | None = None
    subject: str | None = None
    in_reply_to: str | None = None
    tags: list[str] = []
    priority: str | None = None
    idempotency_key: str | None = None
    stream: str | None = None
    event_id: str | None = None
    event_key: str | None = None


_FIELDS = {
    "from": "from_", "from-id": "from_id", "subject": "subject", "in-reply-to": "in_reply_to",
    "priority": "priority", "idempotency-key": "idempotency_key", "stream": "stream",
    "event-id": "event_id", "key": "event_key",
}  # fmt: skip


def render(
    from_: str,
    body: str,
    *,
    from_id: str | None = None,
    subject: str | None = None,
    in_reply_to: str | None = None,
    tags: Sequence[str] = (),
    idempotency_key: str | None = None,
) -> str:
    """Render a message's headers and body, adding a trailing newline to the body if it lacks one."""
    lines = {
        "from": from_,
        "from-id": from_id,
        "subject": subject,
        "in-reply-to": in_reply_to,
        "tags": ", ".join(tags) if tags else None,
        "idempotency-key": idempotency_key,
    }
    head = "".join(f"{name}: {value}\n" for name, value in lines.items() if value is not None)
    return f"---\n{head}---\n{body}" + ("" if body.endswith("\n") else "\n")


def parse(text: str) -> Parsed:
    """Parse a message's headers and body.

    If there is no complete `---` header block, the whole text is the body. Unknown headers are ignored. If a
    header is repeated, its last value is used.
    """
    opener = next((opener for opener in ("---\n", "---\r\n") if text.startswith(opener)), None)
    close = -1 if opener is None else text.find("\n---", len(opener))
    if opener is None or close < 0:
        return Parsed(body=text)
    end = text.find("\n", close + 4)
    body = text[end + 1 :] if end >= 0 else ""
    fields: dict[str, str] = {}
    tags: list[str] = []
    for line in text[len(opener) : close].split("\n"):
        name, colon, value = line.partition(":")
        name = name.strip()
        value = value.strip()
        if colon and name == "tags":
            tags = [tag for part in value.split(",") if (tag := part.strip())]
        elif colon and name in _FIELDS:
            fields[_FIELDS[name]] = value
    return Parsed(body=body, tags=tags, **fields)
