"""Tests of the Workers in `deploy/cloudflare`, and helpers that run them locally."""

import pytest

pytestmark = pytest.mark.external
