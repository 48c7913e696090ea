"""The models that the tests ask each agent program to use."""

from __future__ import annotations

import json

SECOND_OPENCODE_MODEL = json.dumps({"provider": {"scripted": {"models": {"second": {}}}}})
# For each program: the `model` setting, and how the model's name in a request starts.
MODELS = {
    "claude": ("haiku", "claude-haiku-"),
    "codex": ("gpt-5.5", "gpt-5.5"),
    "opencode": ("scripted/second", "second"),
}
