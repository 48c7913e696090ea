"""Tessera inside Django and SQLAlchemy applications."""

import pytest

pytestmark = pytest.mark.external
