"""`tessera retention`: what it asks before something is removed."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path


def test_a_term_that_removes_something_wants_a_yes(cli, store, enqueue) -> None:
    """Nothing is removed because a script has nobody who could be asked."""
    task_id = enqueue()
    store.submit(task_id, store.claim("q", "w").fencing_token, 1, "k")

    asked = cli("retention", "set", "tasks", "q", "0", code=2)
    assert "--yes" in asked.stderr
    assert "tessera backup" in asked.stderr
    assert store.retention().terms == []
    cli("retention", "set", "tasks", "q", "0", "--yes")
    assert [term.days for term in store.retention().terms] == [0]


def test_a_proof_leads_to_a_root_that_was_published_earlier(cli, store) -> None:
    """The program of one file checks it. A later task has no proof by that root, nor any by a forged one."""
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

    assert "take a later one" in cli("retention", "proof", "late-7", "--root", "early", code=1).stderr
    for size, why in ((298, "do not lead to that root"), (900, "the tree has 599 leaves")):
        Path("forged").write_text(Path("early").read_text().replace("\n299\n", f"\n{size}\n"))
        assert why in cli("retention", "proof", "early-7", "--root", "forged", code=1).stderr
    cli("retention", "proof", "early-7", "--root", "verify.py", code=2)
