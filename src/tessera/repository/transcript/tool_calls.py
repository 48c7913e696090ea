"""Describe a tool call for a transcript, in the same way for every agent program."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from typing import Any


def command_in(arguments: Any) -> str | None:
    """Return the shell command in a tool's arguments, if there is one."""
    match arguments:
        case {"command": str(command)} | {"cmd": str(command)}:
            return command
        case {"command": [*words]}:
            return shlex.join(map(str, words))
    return None


def describe_tool_call(name: str, arguments: Any) -> str:
    """Format a tool call as text: the tool's name, then a `key: value` line for each argument.

    A multi-line value, such as a file's content, starts on its own line.
    """
    if not isinstance(arguments, Mapping):
        return f"{name}\n{text_of(arguments)}".rstrip()
    lines = [name]
    for key, value in arguments.items():
        text = text_of(value).rstrip("\n")
        lines.append(f"{key}:\n{text}" if "\n" in text else f"{key}: {text}")
    return "\n".join(lines)


def text_of(value: Any) -> str:
    """Convert a tool call's argument or result to text.

    Content blocks are reduced to their text, or to a placeholder such as `[image]`. Other structured values
    become JSON.
    """
    match value:
        case None:
            return ""
        case str():
            return value
        case {"text": str(text), "type": str()}:
            return text
        case {"type": "image" | "audio" | "input_image" as kind}:
            return f"[{kind}]"
        case [{"type": str()}, *_]:
            return "\n".join(map(text_of, value))
        case {"content": [{"type": str()}, *_] as blocks} | {"result": {"content": [*_] as blocks}}:
            return text_of(blocks)
    return json.dumps(value, ensure_ascii=False, default=str)
