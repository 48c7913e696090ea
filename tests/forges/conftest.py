"""Fixtures for tests with a forge."""

from tests.forges.fixtures import *  # noqa: F403
