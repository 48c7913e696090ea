"""The Dockerfile's instructions."""

from __future__ import annotations

import re

from tests.system.deploy.host import DEPLOY

IMAGE = dict(re.findall(r"(?m)^([A-Z]+) (.*)", (DEPLOY / "Dockerfile").read_text().replace("\\\n", "")))
