"""The fixtures that the tests of plans share."""

from tests.swarm.plans.stored_lists import lists  # noqa: F401
