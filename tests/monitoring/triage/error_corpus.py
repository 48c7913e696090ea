"""Real error messages, which `record_corpus.py` records."""

from __future__ import annotations

import json
from pathlib import Path

CORPUS: dict[str, list[str]] = json.loads(Path(__file__).with_name("corpus.json").read_text())["errors"]
LOG = "".join(f"step {number} done\n" for number in range(700))
