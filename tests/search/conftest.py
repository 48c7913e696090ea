"""These tests use a store that already has the queue `q`."""

from tests.support.store_fixtures import *  # noqa: F403
