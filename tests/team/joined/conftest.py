"""These tests use a store that already has the queue `q`, and the directory of the wake service."""

from tests.support.store_fixtures import *  # noqa: F403
from tests.wake.conftest import directory  # noqa: F401
