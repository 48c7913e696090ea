"""Store a value or an exception, and rebuild it as a replay would."""

import json
from typing import Any

import msgspec

from tessera.durable.stored.codec import dump, load
from tessera.durable.stored.exceptions import describe_error, rebuild_error


def replayed(error):
    text = msgspec.json.encode(describe_error(error))
    assert b"hunter2" not in text
    return rebuild_error(json.loads(text))


def stored(data):
    return msgspec.json.decode(msgspec.json.encode(data))


def copies(value, hint=Any):
    """Return what the first run gets, and what a replay gets."""
    output, types, copy = dump(value, hint)
    return copy, load(stored(output), stored(types), hint)
