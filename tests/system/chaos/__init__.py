"""Killed and frozen nodes, workers and databases under load."""

import pytest

pytestmark = pytest.mark.costly
