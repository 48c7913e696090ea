"""These tests use the fixtures of the wake service."""

from tests.wake.conftest import daemon, directory  # noqa: F401
