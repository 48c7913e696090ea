"""Real agent programs against a scripted model."""

import pytest

pytestmark = pytest.mark.external
