"""Fixtures for tests with a forge."""

from tests.swarm.forges.fixtures import *  # noqa: F403
from tests.swarm.forges.issue_threads import thread  # noqa: F401
