"""Fixtures for tests that run real agent programs."""

from tests.system.agents.conftest import home, model, shared_model, terminal

__all__ = ["home", "model", "shared_model", "terminal"]
