"""The fixtures that the tests of plans share."""

from tests.plans.stored_lists import lists  # noqa: F401
from tests.support.team.fixtures import *  # noqa: F403
