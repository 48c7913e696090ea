"""Fixtures for tests with a forge."""

from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.issue_threads import thread  # noqa: F401
