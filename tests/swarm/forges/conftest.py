"""Fixtures for tests with a forge."""

from tests.swarm.forges.fixtures import *  # noqa: F403
