"""The cases stand on the harness of the verbs, and on the terminals of the wake room."""

from __future__ import annotations

from tests.support.store_fixtures import harness, new_store
from tests.wake.conftest import daemon, folder, room, tmux

__all__ = ["daemon", "folder", "harness", "new_store", "room", "tmux"]
