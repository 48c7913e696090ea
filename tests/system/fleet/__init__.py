"""Worker processes on one PostgreSQL server."""

import pytest

pytestmark = pytest.mark.external
