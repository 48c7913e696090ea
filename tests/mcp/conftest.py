"""Fixtures for the tests of the tools."""

from tests.support.store_fixtures import harness, new_store, store, world

__all__ = ["harness", "new_store", "store", "world"]
