"""Tests with the real model SDKs and agent frameworks."""

import pytest

pytestmark = pytest.mark.external
