"""The durable code blocks of the README and the docs, as printed."""

import pytest

pytestmark = pytest.mark.external
