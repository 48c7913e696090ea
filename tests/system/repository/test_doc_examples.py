"""Run each guide's Python and shell blocks in order, twice, as a new user would paste them."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.long_runs import LONG

pytestmark = pytest.mark.costly


ROOT = Path(__file__).parents[3]
OFFLINE_MODEL = ROOT / "examples" / "offline_model.py"
BLOCK = re.compile(r"^```(sh|python)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
FAILING = re.compile(r"^(.+?) +# exits with (\d+)$", re.MULTILINE)
TIMEOUT_SECONDS = 300  # allows for a busy machine
# An HTTP error fails the script, and background jobs end with it.
PROLOGUE = """
set -euo pipefail
trap 'kill $(jobs -p) 2> /dev/null || true' EXIT
curl() { command curl --fail-with-body "$@"; }
"""
# A git repository, with a scripted agent in place of Claude Code. The sandbox hides the checkout, so the
# agent is installed beside it.
AGENT = """
git init --quiet .; git config user.name Ann; git config user.email ann@example.org
rm -f swarm.toml; mkdir -p "$PWD.agent"; export PATH="$PWD.agent:$PATH"
cp SCRIPTED_AGENT "$PWD.agent/agent.py"
for name in claude claude-agent-acp; do
    cat > "$PWD.agent/$name" <<END
#!/bin/sh
export SCRIPTED_SESSIONS="\\${TMPDIR:-$PWD.agent}" SCRIPTED_STEPS="write README.md Hello"
exec python3 -S "$PWD.agent/agent.py"
END
    chmod +x "$PWD.agent/$name"
done
""".replace("SCRIPTED_AGENT", str(ROOT / "tests" / "swarm" / "scripted_agent.py"))
# Backups are named after the current second, and a test can repeat a page within one second.
BACKUP = 'tessera queues define review; for f in *-*.db; do [ ! -e "$f" ] || mv "$f" "$f.old"; done'
# The pipeline tutorial's module, which several guides import.
_, REVIEWS_SOURCE = BLOCK.findall((ROOT / "docs/tutorials/durable.md").read_text(encoding="utf-8"))[0]
REVIEWS = f"cat > reviews.py <<'END'\n{REVIEWS_SOURCE}END"
# Each page, its setup script, and the phrases expected from the first and the second run, if it has one.
PASTED = [
    ("README.md", AGENT, ["HELLO", "Explain in README.md"], ["Explain in README.md"]),
    ("docs/tutorials/durable.md", "", ["Works well' refund=False", "Refund this customer?", "draft"], None),
    ("docs/guides/waits.md", REVIEWS, ["Reply to: Fast delivery"], []),
    ("docs/guides/failures.md", REVIEWS, [], []),
    ("docs/guides/testing.md", REVIEWS, [], []),
    ("docs/guides/providers.md", REVIEWS, ["In French"], []),
    ("docs/guides/tenants.md", "", ["research (tides) done", "$0.25 of $50"], []),
    ("docs/guides/erasing.md", "", ["Erased 1 task", "0 [] None"], ["Erased 1 task"]),
    ("docs/guides/applications.md", "", ["You said: hello", "$0.00140", "paid 500"], []),
    ("docs/guides/deploying.md", "", ["`messages` differs", ": You said: Reply briefly"], None),
    (
        "docs/guides/troubleshooting.md",
        "export TMPDIR=$PWD",
        ["1 failed, 1 blocked", "\nMIT\n"],
        None,
    ),
    (
        "docs/guides/frameworks.md",
        "",
        ["is now rejected", "Order 7 is refunded", "Order 8 is refunded", "Paid $5 for order 9"],
        None,
    ),
    ("docs/guides/web-apps.md", "", ["Summarise: A long article", "You said: Welcome Ann"], []),
    ("docs/guides/agent-workflows.md", "", ["['Port api.py to httpx']"], ["['Port api.py to httpx']"]),
    ("docs/guides/service.md", "", ['"claimed_at"', '"replayed":false'], ['"replayed":true']),
    ("docs/guides/mounting.md", "", ["401 200"], ["401 200"]),
    ("docs/guides/client.md", "", ["done ", "['ready', 'ready']"], ["done ", "['ready', 'ready']"]),
    ("docs/guides/workers.md", "", ["{'words': 5}"], ["{'words': 5}"]),
    ("docs/tutorials/swarm.md", AGENT, ["Write a README of three lines"], ["Write a README of three lines"]),
    ("docs/guides/handover.md", "", ["Read b.py, not a.py.", "The board"], []),
    ("docs/tutorials/tasks.md", "", ["The brief has no text.", "words: 3", "words: 2"], None),
    ("docs/guides/tasks.md", "", ['"subject":"Signing keys, again"'], []),
    ("docs/guides/backup.md", BACKUP, ["Restored "], ["Restored "]),
    ("docs/guides/upgrading.md", BACKUP, ["Restored "], ["Restored "]),
    (
        "docs/guides/lite.md",
        "",
        ["task_letter: claimed", "done: Reply", "2 claims compared, ids checked"],
        ["No", "done: Reply", "3 claims compared, ids checked"],
    ),
    (
        "docs/guides/store.md",
        "",
        ["version 3: {'owner': 'ann', 'reviews': 1}", "release:1", "db.py", "First draft", "long build log"],
        [],
    ),
    (
        "docs/guides/recall.md",
        "",
        ["nouns/keys.md", "Similar failed tasks:"],
        ["nouns/keys.md", "Similar failed tasks:"],
    ),
    (
        "docs/guides/observability.md",
        "",
        ['tessera_tasks{queue="review",state="ready"} 0.0', "tessera_claims_limit 24.0"],
        ["tessera_claims_limit 24.0"],
    ),
    ("docs/guides/export.md", "", ["thread-41", "\nready\n"], None),
    ("docs/guides/limits.md", "", ["repository:*", "provider:openai"], None),
    ("docs/guides/schedules.md", "", ["nightly", "news"], []),
    ("examples/README.md", "", [": done\n"], [": done\n"]),
]
# These start many processes or import large frameworks, and no guarantee depends on them.
SLOW = {
    f"docs/guides/{name}.md"
    for name in (
        "export",
        "frameworks",
        "limits",
        "schedules",
        "troubleshooting",
        "web-apps",
        "providers",
        "failures",
    )
}


def free_port() -> str:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return str(free.getsockname()[1])


def session(page: Path, folder: Path, port: str) -> str:
    """Convert a page to one shell script, using free ports.

    A Python block that begins with `# NAME.py` is saved under that name for the shell to run. Other
    consecutive Python blocks run as one program. A command must succeed, unless it ends in `# exits with N`.
    """
    script = [f"export TESSERA_PORT={port}"]
    python = ""
    text = page.read_text(encoding="utf-8").replace("8787", port).replace("9464", free_port())
    for number, (language, block) in enumerate(BLOCK.findall(text)):
        if named := re.match(r"# (\w+\.py)\n", block):
            (folder / named[1]).write_text(block, encoding="utf-8")
        elif language == "python":
            python += block
            continue
        if python:
            script.append(_program(folder / f"{page.stem}_{number}.py", python))
        script.append("" if named else FAILING.sub(r"(set +e; \1; test $? = \2)", block))
        python = ""
    if python:
        script.append(_program(folder / f"{page.stem}.py", python))
    return "\n".join(script)


def _program(path: Path, text: str) -> str:
    path.write_text(text, encoding="utf-8")
    return f"python -W error {path.name}"


def paste(script: str, folder: Path) -> str:
    """Run a script in a directory, with the offline model, and return its standard output."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("TESSERA_")}
    env["PATH"] = f"{Path(sys.executable).parent}:{env['PATH']}"
    process = subprocess.Popen(
        [sys.executable, OFFLINE_MODEL, "bash", "-c", PROLOGUE + script],
        cwd=folder,
        env=env,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    try:
        stdout, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    assert process.returncode == 0, stdout + errors
    assert "Traceback" not in errors
    return stdout


@pytest.mark.parametrize(
    ("name", "before", "first", "again"),
    [pytest.param(*row, id=row[0], marks=[pytest.mark.slow] if row[0] in SLOW else []) for row in PASTED],
)
def test_pages_can_be_pasted(
    name: str, before: str, first: list[str], again: list[str] | None, tmp_path: Path
) -> None:
    """A page's blocks run in an empty directory, and again in the same directory.

    If nothing new is expected from the second run, it needs TESSERA_LONG.
    """
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    script = session(ROOT / name, tmp_path, free_port())
    for phrases in (first, again) if again is not None and (LONG or set(again) - set(first)) else (first,):
        stdout = paste(f"{before}\n{script}", tmp_path)

        assert [phrase for phrase in phrases if phrase not in stdout] == [], stdout


def test_the_guide_calls_an_agent_from_python(tmp_path: Path) -> None:
    page = ROOT / "docs/guides/agent-workflows.md"
    session(page, tmp_path, port := free_port())
    (command,) = re.findall(r"`(tessera up --app bugs.*?)`", page.read_text(encoding="utf-8"))
    script = f"export TESSERA_PORT={port}; {AGENT}\ntessera init; {command}; git show HEAD:README.md"

    assert paste(script, tmp_path).endswith("Hello\n")


@pytest.mark.slow
def test_pages_can_be_pasted_one_after_another(tmp_path: Path) -> None:
    """The pages can be followed one after another in the same directory and shell."""
    guides = [ROOT / "docs" / "guides" / f"{name}.md" for name in ("service", "client", "workers", "backup")]
    port = free_port()
    pages = [ROOT / "docs" / "tutorials" / "tasks.md", *guides]

    stdout = paste("\n".join(session(page, tmp_path, port) for page in pages), tmp_path)

    assert "No action is needed." in stdout
