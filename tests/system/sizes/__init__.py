"""Every bulk operation at its size limits."""

import pytest

pytestmark = pytest.mark.costly
