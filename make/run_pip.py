"""Run pip on .venv, which has none of its own. If this Python has no recent pip either, download one."""

from __future__ import annotations

import hashlib
import os
import sys
from importlib import metadata
from pathlib import Path
from urllib.request import urlopen

URL = (
    "https://files.pythonhosted.org/packages/81/58/"
    "267b69da183283de67d6f1567dca30b7725f556a5a96451a096e426097e4/pip-26.3.1-py3-none-any.whl"
)
SHA256 = "5a08f47025d7d2502ca1434017098ba9ad26ab253cbfde8065aa4accc0d22afb"
PYTHON, WHEEL = ".venv/bin/python", Path(".venv/pip.whl")
PIP_VERSION_MIN = 23  # for `--python`


def has_recent_pip() -> bool:
    """Return whether this Python has a pip that can install into another environment."""
    try:
        major = metadata.version("pip").partition(".")[0]
    except metadata.PackageNotFoundError:
        return False
    return int(major) >= PIP_VERSION_MIN


if has_recent_pip():
    os.execv(sys.executable, [sys.executable, "-m", "pip", "--python", PYTHON, *sys.argv[1:]])
if not WHEEL.exists():
    with urlopen(URL, timeout=180) as response:
        content = response.read()
    if hashlib.sha256(content).hexdigest() != SHA256:
        sys.exit(f"{URL} does not have the expected SHA-256 hash.")
    WHEEL.write_bytes(content)
os.execv(PYTHON, [PYTHON, str(WHEEL / "pip"), *sys.argv[1:]])
