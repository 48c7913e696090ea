"""Tests of the web UI in a real browser."""

import pytest

pytestmark = pytest.mark.external
