"""Resend the wake-up prompts in a capture file, the service's log of accepted prompts.

Each idempotency key is derived from the original prompt, so replaying a file twice creates no duplicates.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import IO, Final

from tessera.core.text.text_decoding import strip_bom
from tessera.wake.capture_log import replay_of
from tessera.wake.client import Client
from tessera.wake.errors import MissingCapability, NoService, WakeError
from tessera.wake.protocol import DRY_RUN, parse

_AS_DRY_RUN: Final = {"dry_run": True, "require": [DRY_RUN]}


@dataclass(frozen=True, slots=True)
class Replayed:
    """The result of resending one wake-up prompt. `line` is its line number in the replayed file."""

    line: int
    outcome: str  # sent, deduplicated, would_send or refused
    detail: str


def lines_until_now(file: IO[bytes]) -> Iterator[bytes]:
    """Yield the lines that a file contains now, ignoring any appended later.

    This matters when replaying the wake service's own prompt log. Each resent prompt is appended to that log,
    so reading on would resend it again.
    """
    status = os.fstat(file.fileno())
    remaining = status.st_size if stat.S_ISREG(status.st_mode) else None
    for line in file:
        yield line
        if remaining is not None:
            remaining -= len(line)
            if remaining <= 0:
                return


def replay(client: Client, lines: Iterable[bytes], *, dry_run: bool = False) -> Iterator[Replayed]:
    """Resend the wake-up prompt on each of `lines`, and yield the results.

    `lines` come from the service's JSON Lines log of prompts. With `dry_run`, nothing is sent. The replay
    continues after a rejected line, but stops if the service is unreachable.
    """
    originals: dict[str, str] = {}
    would_send: set[str] = set()
    for number, written in enumerate(lines, 1):
        line = strip_bom(written) if number == 1 else written
        if not line.strip():
            continue
        try:
            fields = replay_of(parse(line.rstrip(b"\r\n")), originals)
            response = client.call("send", **fields, **(_AS_DRY_RUN if dry_run else {}))
        except (NoService, MissingCapability):
            raise
        except (KeyError, TypeError) as error:
            yield Replayed(number, "refused", f"not a captured wake: {error}")
        except WakeError as error:
            yield Replayed(number, "refused", f"{error.code}: {error.detail}")
        else:
            key = fields["idempotency_key"]
            if response["deduplicated"] or key in would_send:
                yield Replayed(number, "deduplicated", str(response["message_id"] or key))
            elif dry_run:
                would_send.add(key)
                yield Replayed(number, "would_send", key)
            else:
                yield Replayed(number, "sent", str(response["message_id"]))
