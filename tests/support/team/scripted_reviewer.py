"""A shell script as the reviewer agent, and its verdicts."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.support.team.shell_workers import Workers

# Saves its prompt and its surroundings, and runs its next script. `verdict` prints a verdict with its fields.
_REVIEWER = """\
here={directory} run=0
while [ -e "$here/prompt.$run" ]; do run=$((run + 1)); done
cat > "$here/prompt.$run"
id=$(grep -o 'rv_[0-9a-f]*' "$here/prompt.$run" | tail -n 1)
verdict() {{ printf '{{"review": "%s", "decision": %s}}\\n' "$id" "$1"; }}
. "$here/script.$run"
"""
APPROVE = """verdict '"approve"'"""


class Reviewer:
    """A shell script as the reviewer agent."""

    def __init__(self, workers: Workers, directory: Path, *scripts: str, **settings: Any) -> None:
        self.directory = directory = directory / "reviewer"
        directory.mkdir()
        for run, script in enumerate(scripts):
            (directory / f"script.{run}").write_text(f"{script}\n")
        self.script = _REVIEWER.format(directory=directory)
        (directory / "review").write_text(self.script)
        workers.sections["review"] = {"command": f"sh {directory}/review", **settings}

    @property
    def prompts(self) -> list[str]:
        return [file.read_text() for file in sorted(self.directory.glob("prompt.*"))]


def changes(file: str, line: int, text: str) -> str:
    comments = json.dumps([{"file": file, "line": line, "text": text}])
    return f"""verdict '"request-changes", "comments": {comments}'"""
