"""The storage engines, as test parameters."""

from __future__ import annotations

import pytest

ENGINES = ["sqlite", *(pytest.param(name, marks=pytest.mark.external) for name in ("postgres", "d1"))]
