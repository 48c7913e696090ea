"""Put a review into a store as a merge worker would, without a repository."""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.changes.change import Work
from tessera.changes.events import Submitted
from tessera.changes.reviews import diffs, questions
from tessera.changes.reviews.verdicts import (
    CHECKPOINT_KEY,
    AwaitsPerson,
    Comment,
    Person,
    Review,
    Revision,
    Verdict,
)
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.library import Tessera

COMMIT = "5d1c0e7b9a3f48c2a6e1d40b7f92c83e6a5b1f04"
_PATCH = """\
@@ -10,5 +10,7 @@ def parse(text):
     lines = text.splitlines()
-    header = lines[0]
+    if not lines:
+        return Table([], [])  # <script>alert(1)</script> \u202e\x1b[2K
+    header = lines[0].strip()
     columns = header.split(",")
     rows = [line.split(",") for line in lines[1:]]
     return Table(columns, rows)
"""
FILES = (
    diffs.File("src/parser.py", added=3, removed=1, patch=_PATCH),
    diffs.File("docs/<b>logo.png", old_mode="000000", is_binary=True),
    diffs.File("bin/convert", old_path="convert.sh", new_mode="100755"),
    diffs.File(
        "uv.lock",
        added=900,
        removed=4,
        patch="@@ -1,4 +1,900 @@\n"
        + "-a\n" * 4
        + "+pinned = 1  # this file is too long to be shown at once\n" * 900,
    ),
)
_CHANGES = (
    diffs.File(
        "src/parser.py", added=1, removed=1, patch="@@ -11 +11 @@\n-    if lines == []:\n+    if not lines:\n"
    ),
    diffs.File("restored.py", added=1, patch="@@ -0,0 +1 @@\n+import csv\n"),
)
SECOND_ROUND = {
    "is_repeat": True,
    "description": "Fix the parser\nIt fails on <empty> files.",
    "earlier_comments": ("ann requested changes.\n\nsrc/parser.py:11:\n> +    if lines == []:\nUse `not`.",),
    "revision": Revision("a" * 40, "ann", packed_diff=diffs.pack(diffs.Diff(_CHANGES, 2, 2, 1), 10_000)),
}


def park_for_review(
    store: Tessera,
    queue: str,
    task_id: str,
    author: Tessera | None = None,
    output: Any = None,
    labels: dict[str, str] | None = None,
    **fields: Any,
) -> str:
    """Submit a change's work as `author`, park it for a review, and return the question's id."""
    store.define_queue(queue, coding_agents=True)
    store.enqueue(
        queue=queue, kind="code", brief={}, task_id=task_id, title="Fix the parser", labels=labels or {}
    )
    lease = (author or store).claim(queue, "claude-1")
    assert lease is not None
    event = Submitted(Work(f"tessera/{task_id}/1", fields.get("commit", COMMIT)), lands=True)
    (author or store).advance_code_change(
        task_id, event, fencing_token=lease.fencing_token, output=output or {"commit": COMMIT}
    )
    lease = store.claim(queue, "lander", addresses=[DEFAULT_LANDER], only_addressed=[queue])
    assert lease is not None
    review = Review(
        commit=COMMIT,
        branch=f"tessera/{task_id}/1",
        title="Fix the parser",
        into="main",
        onto="0b7f92c83e6a5b1f045d1c0e7b9a3f48c2a6e1d4",
        digest="0" * 16,
        packed_diff=diffs.pack(diffs.Diff(FILES, len(FILES), 903, 5), 10_000),
        authors=(task_id,),
        summary="An empty file no longer raises <i>IndexError</i>.",
        reviewer="codex",
        verdict=Verdict(
            "approve", "The fix is correct.", (Comment("src/parser.py", 11, "A test would help."),)
        ),
        phase=AwaitsPerson(),
        person=Person.ASKED,
    )
    review = msgspec.structs.replace(review, **fields)
    store.heartbeat(task_id, lease.fencing_token, checkpoint={CHECKPOINT_KEY: msgspec.to_builtins(review)})
    store.park(
        task_id,
        lease.fencing_token,
        questions.text_for(review),
        input_schema=questions.schema_for(review),
        purpose="review",
        subject=questions.subject_for(review),
    )
    return store.questions(task_id).questions[-1].question_id
