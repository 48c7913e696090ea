"""No cache of a real package manager or build tool changes what lands."""

import pytest

pytestmark = pytest.mark.external
