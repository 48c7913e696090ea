"""Identify the settings on which a verification depends."""

from __future__ import annotations

import hashlib

import msgspec
from msgspec.structs import replace

from tessera.repository.config import TeamConfig
from tessera.repository.spec import WorkerSpec
from tessera.team.started.records import Records
from tessera.team.started.verification import Verification


def digest_of(settings: TeamConfig | WorkerSpec) -> str:
    """Return a digest that is the same for a team and its workers."""
    landing = settings.landing
    workspace = replace(settings.workspace, timeout_seconds=float(settings.workspace.timeout_seconds))
    relevant = (landing.check, landing.junit, float(landing.timeout_seconds), landing.hooks)
    skips = landing.preflight == "skip"
    return hashlib.sha256(msgspec.json.encode((workspace, settings.sandbox, relevant, skips))).hexdigest()


def current_verification(records: Records, team_config: TeamConfig) -> Verification | None:
    """Return the last verification, unless it is of other settings."""
    last = records.verification()
    return last if last and last.settings == digest_of(team_config) else None
