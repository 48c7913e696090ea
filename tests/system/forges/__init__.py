"""From issues to merged pull requests, on Gitea and a fake GitHub."""

import pytest

pytestmark = pytest.mark.external
