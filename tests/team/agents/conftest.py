"""These tests run agents on a git repository."""

from tests.support.team.fixtures import *  # noqa: F403
