"""The `tessera retention` commands."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path


def test_a_period_that_removes_data_needs_confirmation(cli, store, enqueue) -> None:
    """Without a terminal, a retention period that would remove data requires `--yes`."""
    task_id = enqueue()
    store.submit(task_id, store.claim("q", "w").fencing_token, 1, "k")

    result = cli("retention", "set", "tasks", "q", "0", code=2)
    assert "--yes" in result.stderr
    assert "tessera backup" in result.stderr
    assert store.retention().terms == []
    cli("retention", "set", "tasks", "q", "0", "--yes")
    assert [term.days for term in store.retention().terms] == [0]
    cli("retention", "set", "transcripts", "q", "90")
    assert "90 days" in cli("retention", "show").stdout


def test_a_proof_leads_to_a_root_that_was_published_earlier(cli, store) -> None:
    """The standalone verifier accepts the proof. A later task or a forged root gets no proof."""
    store.set_retention("tasks", "q", 0)
    for name, number in (("early", 300), ("late", 300)):
        ids = store.enqueue_batch(
            {"queue": "q", "kind": "k", "brief": {}, "task_id": f"{name}-{n}"} for n in range(number)
        )
        store.cancel_tasks(ids, "no need")
        store.remove_expired()
        Path(name).write_text(cli("retention", "root").stdout)
    Path("verify.py").write_text(cli("retention", "verifier", "python").stdout)

    for task_id in ("early-7", "early-298"):
        Path("proof").write_text(cli("retention", "proof", task_id, "--root", "early", "--json").stdout)
        assert json.loads(Path("proof").read_text())["signed_root"] == Path("early").read_text()
        subprocess.run([sys.executable, "verify.py", "proof", "--root", "early"], check=True)

    assert (
        "this task was removed later" in cli("retention", "proof", "late-7", "--root", "early", code=1).stderr
    )
    for size, expected in ((298, "--root file does not match"), (900, "exceeds the 600 entries")):
        Path("forged").write_text(Path("early").read_text().replace("\n300\n", f"\n{size}\n"))
        assert expected in cli("retention", "proof", "early-7", "--root", "forged", code=1).stderr
    cli("retention", "proof", "early-7", "--root", "verify.py", code=2)
    for encoding in ("utf-8-sig", "utf-16"):
        Path("saved").write_text(Path("early").read_text(), encoding, newline="\r\n")
        cli("verify", "--root", "saved")
