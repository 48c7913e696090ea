"""Reading an agent's diff from a task's output."""

from __future__ import annotations

import msgspec

from tessera.changes.work import work_in

PATCH = """\
diff --git a/old name.sh b/bin/new name
old mode 100644
new mode 100755
similarity index 100%
rename from old name.sh
rename to bin/new name
diff --git "a/caf\\303\\251.png" "b/caf\\303\\251.png"
deleted file mode 100644
index 3f9c2a6..0000000
Binary files "a/caf\\303\\251.png" and /dev/null differ
diff --git a/a b/c.patch b/a b/c.patch
index 3f9c2a6..5d1c0e7 100644
--- a/a b/c.patch\t
+++ b/a b/c.patch\t
@@ -1,2 +1,2 @@
--- removed
+diff --git a/x b/x
 last
diff --git a/link b/link
deleted file mode 100644
@@ -1 +0,0 @@
-text
diff --git a/link b/link
new file mode 120000
@@ -0,0 +1 @@
+target
diff --git a/cut b/cut
@@ -1,9 +1,9 @@
-cut he
[truncated: `git diff 3f9c2a6..5d1c0e7` shows everything]"""


def test_names_modes_and_truncation_are_read() -> None:
    work = work_in(msgspec.json.encode({"answer": "Done.", "branch": "b", "diff": PATCH}))
    assert work is not None
    renamed, deleted, changed, link, cut = work.diff.files
    assert (renamed.old_path, renamed.path, renamed.new_mode) == ("old name.sh", "bin/new name", "100755")
    assert (deleted.path, deleted.remarks) == ("café.png", ["deleted file", "binary, content not shown"])
    assert (changed.path, changed.added, changed.removed) == ("a b/c.patch", 1, 1)
    assert [line.text for line in changed.lines()][1:] == ["-- removed", "diff --git a/x b/x", "last"]
    assert (link.old_mode, link.new_mode, link.added, link.removed) == ("100644", "120000", 1, 1)
    assert (cut.path, cut.removed, cut.is_omitted, work.has_totals) == ("cut", 0, True, False)


def test_other_outputs_are_not_work() -> None:
    for output in (None, b"null", b'{"answer": "42"}', b'{"answer": 42, "branch": null}', b"\xff"):
        assert work_in(output) is None
