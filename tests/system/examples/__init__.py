"""The programs in `examples/`."""

import pytest

pytestmark = pytest.mark.external
