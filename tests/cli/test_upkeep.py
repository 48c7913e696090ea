"""The maintenance commands: `verify`, `backup`, `restore`, `doctor`, `new-epoch`, `export` and `import`."""

from __future__ import annotations

import os
import pty
import subprocess
import sys
from pathlib import Path

import apsw
import pytest

import tessera
from tests.support.raw_sql import open_sqlite
from tests.support.terminal import run_on_terminal

pytestmark = pytest.mark.costly


def corrupt(url: str, sql: str) -> None:
    """Corrupt the store by running SQL in another process."""
    code = "import apsw, sys; apsw.Connection(sys.argv[1]).execute(sys.argv[2])"
    subprocess.run([sys.executable, "-c", code, url, sql], check=True)


def test_verify(cli, enqueue) -> None:
    """A healthy store exits 0 and prints a line for each check."""
    enqueue()

    assert cli("verify").stdout.splitlines()[-1] == "The store passed all checks."
    assert "briefs      1        0" in cli("verify").stdout
    report = cli.json("verify")
    assert (report["ok"], report["findings"]) == (True, [])


def test_verify_reports_corruption(cli, url, enqueue) -> None:
    """A corrupt store exits 1 and reports its findings, as text with a next step and as JSON."""
    task_id = enqueue()
    corrupt(url, "update briefs set sha256 = 'x'")

    shown = cli("verify", code=1).stdout
    assert "The store FAILED verification:" in shown
    assert f"briefs: task {task_id} has stored brief hash x" in shown
    assert shown.endswith("then restore an earlier backup.\n")
    (finding,) = cli.json("verify", code=1)["findings"]
    assert (finding["check"], finding["thing"]) == ("briefs", f"task {task_id}")


def test_verify_does_not_create_a_store(cli, tmp_path) -> None:
    """Verifying or backing up a missing store fails and does not create it."""
    path = str(tmp_path / "no.db")
    for words in (["verify"], ["backup", "b.db"]):
        assert "not_found: there is no store at" in cli(*words, "--store", path, code=1).stderr
    assert not Path(path).exists()


def test_progress_bar_appears_only_on_a_terminal(url, store, enqueue) -> None:
    """A progress bar appears on standard error only if that is a terminal."""
    enqueue()
    command = [sys.executable, "-m", "tessera.cli.main", "verify", "--store", url]
    shown = run_on_terminal(command, "stderr")
    piped = subprocess.run(command, capture_output=True, check=True)

    assert store.verify().checks[-1].name in shown.stderr  # the last check is always in the final frame
    assert "The store passed all checks." in shown.stdout
    assert piped.stderr == b""


def test_backup_and_restore(cli, url, store, enqueue, tmp_path) -> None:
    """A backup reports its last event. A restore reports what it changed and what to check."""
    task_id = enqueue()
    lease = store.claim("q", "w")
    file = str(tmp_path / "b.db")
    target = str(tmp_path / "new.db")
    assert "bytes, verified, up to event 3 at" in cli("backup", file).stdout
    shown = cli("restore", file, "--store", target).stdout

    assert "Leases released: 1." in shown
    assert "Earlier tokens are rejected" in shown
    assert "tessera keys list" in shown
    with tessera.open(target) as restored:
        assert restored.claim("q", "w").fencing_token > lease.fencing_token
        assert restored.task(task_id).attempts == 2
    assert cli.json("verify", "--store", target)["ok"]


def test_overwriting_needs_force(cli, store, enqueue, tmp_path) -> None:
    """Only `--force` replaces an existing file, and never a store in use.

    The replaced store's revocations carry over, so the output does not ask the user to check the API keys.
    """
    enqueue()
    file = str(tmp_path / "b.db")
    target = str(tmp_path / "new.db")
    cli("backup", file)
    assert "invalid_request: " in cli("backup", file, code=1).stderr
    assert cli.json("backup", file, "--force")["verified"]["ok"]
    cli("restore", file, "--store", target)
    assert "exists" in cli("restore", file, "--store", target, code=1).stderr
    assert cli.json("restore", file, "--store", target, "--force")["replaced"]
    assert "tessera keys list" not in cli("restore", file, "--store", target, "--force").stdout
    assert "unavailable: the store is in use" in cli("restore", file, "--force", code=1).stderr


def test_corrupt_store_needs_the_unsound_flag(cli, url, enqueue, tmp_path) -> None:
    """A corrupt store is backed up or restored only with `--unsound`, and the output says so."""
    enqueue()
    corrupt(url, "update counts set dead = 1")
    file = str(tmp_path / "b.db")
    target = str(tmp_path / "new.db")
    assert "stored count of 1 dead" in cli("backup", file, code=1).stderr
    assert "FAILED verification" in cli("backup", file, "--unsound").stdout
    assert "stored count of 1 dead" in cli("restore", file, "--store", target, code=1).stderr
    assert "Restored " in cli("restore", file, "--unsound", "--store", target).stdout
    corrupt(url, "update counts set dead = 0")


def test_restore_over_a_damaged_store(cli, store, tmp_path) -> None:
    """A damaged store is moved aside, and the output gives its new path."""
    file = str(tmp_path / "b.db")
    target = tmp_path / "new.db"
    cli("backup", file)
    target.write_bytes(b"\x5a" * 9_000)

    shown = cli("restore", file, "--force", "--store", str(target)).stdout
    assert f"was moved to {target}.damaged-1." in shown


def test_doctor(cli, url, store, enqueue) -> None:
    """A healthy store exits 0. A problem exits 1 and comes with a suggested fix."""
    enqueue()
    assert cli("doctor").stdout.endswith("No action is needed.\n")
    assert cli.json("doctor")["ok"]

    shown = cli("doctor", "--store", f"{url}.no", code=1).stdout
    assert f"act  file: there is no store at {url}.no" in shown
    assert "      -> " in shown
    assert shown.endswith("Action is needed: see the lines marked `act`.\n")


@pytest.mark.parametrize("command", ["verify", "backup b.db", "doctor"])
def test_every_command_reports_a_damaged_store(tmp_path, cli, command) -> None:
    """Every command reports a file that is not a database, and exits 1."""
    path = tmp_path / "text.db"
    path.write_text("a shopping list " * 1_000)
    result = cli(*command.split(), "--store", str(path), code=1)

    assert "not a SQLite database" in result.stderr + result.stdout
    with pytest.raises(apsw.NotADBError):
        open_sqlite(path).execute("select * from sqlite_schema")


def test_backup_rejects_devices_and_pipes(cli, enqueue, tmp_path) -> None:
    """A backup never replaces a device or a pipe, even with `--force`."""
    enqueue()
    os.mkfifo(tmp_path / "pipe")
    for name in (str(tmp_path / "pipe"), "/dev/null"):
        rejected = cli("backup", name, "--force", code=1)
        assert f"{name} is a device, a pipe or a socket: specify a regular file" in rejected.stderr
    assert Path("/dev/null").is_char_device()
    assert (tmp_path / "pipe").is_fifo()


def test_new_epoch_needs_confirmation_on_a_terminal(store, enqueue, tmp_path) -> None:
    """On a terminal, a new epoch needs confirmation. Declining changes nothing."""
    enqueue()
    lease = store.claim("q", "w")
    url = str(tmp_path / "copy.db")
    store.backup(url)
    for reply, code in ((b"n\n", 1), (b"y\n", 0)):
        ours, theirs = pty.openpty()
        command = [sys.executable, "-m", "tessera.cli.main", "new-epoch", "--store", url]
        with subprocess.Popen(
            command, stdin=theirs, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as process:
            os.write(ours, reply)
            _, stderr = process.communicate()
        os.close(ours)
        os.close(theirs)
        assert b"Release all leases" in stderr
        assert process.returncode == code
        with tessera.open(url) as again:
            assert (again.task(lease.task_id).state == "ready") == (code == 0)


def test_failed_export_keeps_the_previous_file(cli, store, enqueue) -> None:
    """A failed export keeps the previous file. A missing scope is detected before the first line."""
    enqueue()
    Path("all.jsonl").write_text("the export of another machine")
    cli("export", "--output", "all.jsonl")
    before = Path("all.jsonl").read_bytes()
    cli("export", "mistyped", "--output", "all.jsonl", code=1)
    assert Path("all.jsonl").read_bytes() == before
    with pytest.raises(tessera.errors.Forbidden):
        next(store.as_key(store.issue_key(scopes=["admin"]).key).export())


@pytest.mark.parametrize("command", ["export", "results q", "objects get nouns k"])
@pytest.mark.parametrize("spelling", ["{url}", "{url}-wal", "link"])
def test_output_never_replaces_the_store(cli, store, enqueue, url, command: str, spelling: str) -> None:
    task_id = enqueue()
    store.put_object("nouns", "k", b"data")
    Path("link").symlink_to(url)

    rejected = cli(*command.split(), "-o", spelling.format(url=url), code=1)

    assert "belongs to the store itself" in rejected.stderr
    assert cli.json("tasks", "show", task_id)["state"] == "ready"


def test_import_says_what_to_do_with_a_bad_file(cli, enqueue) -> None:
    enqueue()
    cli("backup", "backup.db")
    Path("cut.jsonl").write_text(cli("export").stdout[:-10])

    assert "use `tessera restore`" in cli("import", "backup.db", "--store", "new.db", code=1).stderr
    assert "To resume, import an intact" in cli("import", "cut.jsonl", "--store", "new.db", code=1).stderr


def test_export_lists_the_data_it_omits(cli, store, enqueue) -> None:
    enqueue(brief={"picture": store.put_blob(b"used")})
    store.put_blob(b"unused")
    store.claim("q", "w")
    store.issue_key()
    store.set_retention("tasks", "q", 30)
    store.publish_feed("news", 1)
    listed = "keys (1), leases (1), retention periods (1)"
    assert f"{listed}. Use `tessera backup`" in cli("export").stderr
    assert f"{listed}, blobs (2). Use" in cli("export", "--no-blobs").stderr
    assert f"{listed}, feeds (1), blobs (2). Use" in cli("export", "q").stderr
    assert f"{listed}, feeds (1), blobs (1). Use" in cli("export", "q", "--blobs").stderr


def test_incomplete_export_exits_1(cli, store, enqueue, tmp_path) -> None:
    """The export is still written, and importing it also exits 1, so that a pipeline fails."""
    enqueue()
    store.define_workspace("ws_acme", "Acme")
    assert "skipped: workspaces: " in cli("export", code=1).stderr
    store.define_role("ws_acme", "role_a", "A")
    store.define_queue("theirs")
    store.assign_queue("ws_acme", "theirs")
    store.define_lite_task(
        workspace_id="ws_acme", queue_id="theirs", title="T", brief="B", required_role_id="role_a"
    )
    other = ("--store", str(tmp_path / "other.db"))
    assert "skipped: queue theirs: its tasks (1)" in cli("export", "--output", "all.jsonl", code=1).stderr
    assert "skipped: queue theirs" in cli("import", "all.jsonl", *other, code=1).stdout
    assert '"imported":0,"known":1' in cli("import", "all.jsonl", "--json", *other, code=1).stdout
    cli("export", "q")


@pytest.mark.costly
@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('"format":9', '"format":"9"', 'line 1: this export has format "9", but this version reads 1 to 9'),
        ('"format":9', '"format":10', "upgrade Tessera"),
        ('"weight":1', '"weight":"x"', "line 3: weight:"),
        ('"weight":1', '"colour":1', "line 3: Unknown field 'colour'"),
        ('"limits":[]', '"limits":[{"at_once":0}]', "line 3: at_once:"),
        ('"instructions":[]', '"instructions":[{"kind":"k"}]', "line 3: Field 'text' is missing"),
        ('"instructions":[]', '"instructions":7', "line 3: instructions:"),
        ('"priority":0', '"priority":0.5', "line 5: priority:"),
        ('"attempts":0', f'"attempts":{10**30}', "line 5: attempts:"),
        ('"type":"task"', '"type":[]', "line 5: the entry is not a JSON object"),
        ('"brief":{}', '"brief":' + "[" * 100_000 + "]" * 100_000, "line 5: nested too deeply"),
        ('"lines":4', '"lines":5', "line 7: the export had 5 lines"),
    ],
    ids=lambda value: value[:24],
)
def test_an_invalid_line_is_named(cli, enqueue, tmp_path, old: str, new: str, message: str) -> None:
    """Line numbers include blank lines, as in an editor."""
    enqueue(brief={})
    Path("edited.jsonl").write_text(cli("export").stdout.replace(old, new).replace("\n", "\n\n"))
    error = cli("import", "edited.jsonl", "--store", str(tmp_path / "other.db"), code=1).stderr
    assert message in error
    assert len(error.splitlines()) == 2  # after the line that announces the new store


@pytest.mark.parametrize(("line_end", "encoding"), [("\r", "utf-8"), ("\r\n", "utf-8-sig"), ("\n", "utf-16")])
def test_import_accepts_other_encodings_and_line_endings(
    cli, enqueue, tmp_path, line_end: str, encoding: str
) -> None:
    task_id = enqueue(brief={"text": "naïve\u2028🙂"}, priority=5)
    text = (
        cli("export").stdout.replace('"priority":5', '"priority":5.0').replace('"weight":1', '"weight":1.0')
    )
    Path("saved.jsonl").write_bytes(text.replace("\n", line_end).encode(encoding))
    other = ("--store", str(tmp_path / "other.db"))
    cli("import", "saved.jsonl", *other)
    assert cli.json("tasks", "show", task_id, *other) == cli.json("tasks", "show", task_id)


def test_export_and_import(cli, store, enqueue, tmp_path) -> None:
    """`import` reads what `export` writes, and reports the number of a line that is not valid JSON."""
    task_id = enqueue(brief={"n": 1})
    cli("export", "q", "--output", "q.jsonl")
    other = ("--store", str(tmp_path / "other.db"))
    assert cli("import", "q.jsonl", *other).stdout == "1 imported, 0 already present.\n"
    assert cli.json("tasks", "show", task_id, *other)["brief"] == {"n": 1}
    assert cli.json("import", "q.jsonl", *other)["known"] == 1
    Path("broken.jsonl").write_text("{}}")
    assert "line 1" in cli("import", "broken.jsonl", *other, code=1).stderr
