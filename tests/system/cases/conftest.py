"""Fixtures from other test packages: the store harness, and the wake service with its terminals."""

from __future__ import annotations

from tests.support.store_fixtures import harness, new_store
from tests.wake.conftest import daemon, directory, tmux, wake_harness

__all__ = ["daemon", "directory", "harness", "new_store", "tmux", "wake_harness"]
