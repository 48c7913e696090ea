"""The `blobs`, `buckets` and `objects` commands."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys

import pytest

from tests.support.terminal import run_on_terminal

DATA = bytes(range(256)) * 5_000
SHA256 = hashlib.sha256(DATA).hexdigest()


@pytest.fixture
def file(tmp_path):
    """A file of more than one chunk."""
    path = tmp_path / "data.bin"
    path.write_bytes(DATA)
    return path


def test_put_and_get_a_blob(cli, store, file, tmp_path) -> None:
    """A file or stdin is stored under its hash, which is printed, and downloads unchanged."""
    assert cli("blobs", "put", str(file)).stdout == SHA256 + "\n"
    assert cli.json("blobs", "put", "-", input=DATA) == {"sha256": SHA256, "size": len(DATA)}
    assert cli.json("blobs", "show", SHA256) == {"sha256": SHA256, "size": len(DATA)}

    assert cli("blobs", "get", SHA256).stdout_bytes == DATA
    out = tmp_path / "out.bin"
    out.write_text("an earlier download")
    result = cli("blobs", "get", SHA256, "--output", str(out))
    assert out.read_bytes() == DATA
    assert result.stdout.startswith("wrote 1,280,000 bytes, verified against " + SHA256)
    metadata = cli.json("blobs", "get", SHA256, "-o", str(out), "--range", "1-2")
    assert out.read_bytes() == DATA[1:3]
    assert (metadata["first"], metadata["length"], metadata["size"], metadata["partial"]) == (
        1,
        2,
        len(DATA),
        True,
    )
    assert "pieces" not in metadata


@pytest.mark.costly
@pytest.mark.parametrize(
    ("part", "expected"),
    [("0-0", DATA[:1]), ("10-19", DATA[10:20]), ("1279999-", DATA[-1:]), ("-5", DATA[-5:]),
     ("5-9999999", DATA[5:]), ("0-", DATA), ("-9999999", DATA)],
)  # fmt: skip
def test_range_selects_bytes(cli, store, part, expected) -> None:
    """`A-B` is inclusive, `A-` reads to the end, and `-N` reads the last N bytes."""
    store.put_blob(DATA)
    store.put_object("nouns", "k", DATA)

    assert cli("blobs", "get", SHA256, "--range", part).stdout_bytes == expected
    assert cli("objects", "get", "nouns", "k", "--range", part).stdout_bytes == expected


@pytest.mark.parametrize(
    "part",
    [
        "",
        "5",
        "a-b",
        "5-4",
        "-",
        "--1",
        "-0",
        "-00",
        "1-2,3-4",
        "\u0660-\u0664",
        "1-" + "9" * 5_000,
        "0x1-2",
        " 0-1",
    ],
)
def test_malformed_range_is_a_usage_error(cli, store, part) -> None:
    """A malformed range is a usage error and writes nothing."""
    store.put_blob(DATA)

    rejected = cli("blobs", "get", SHA256, "--range", part, code=2)
    assert (rejected.stdout, "--range" in rejected.stderr) == ("", True)


def test_failed_transfers_exit_with_an_error(cli, store, tmp_path) -> None:
    """Unknown blobs, out-of-range requests and oversized files fail without leaving a file behind."""
    store.put_blob(DATA)
    out = tmp_path / "out.bin"

    unknown = cli("blobs", "get", "0" * 64, "-o", str(out), code=1)
    assert unknown.stderr.startswith("error: not_found: ")
    beyond = cli("blobs", "get", SHA256, "--range", "1280000-", "-o", str(out), code=1)
    assert beyond.stderr.startswith("error: range_not_satisfiable: ")
    assert not out.exists()
    assert cli("blobs", "put", str(tmp_path / "absent"), code=2).stdout == ""
    mixed = cli("blobs", "get", SHA256, "--json", code=2)
    assert "--output" in mixed.stderr
    large = cli("blobs", "put", "-", input=bytes((16 << 20) + 1), code=1)
    assert large.stderr.startswith("error: invalid_request: ")


def test_failed_download_keeps_the_existing_file(cli, store, tmp_path) -> None:
    """A failed download leaves the existing file unchanged."""
    store.put_blob(DATA)
    store._transport._engine._writer.connection.execute("update chunks set bytes = x'00' where chunk = 1")
    out = tmp_path / "out.bin"
    out.write_bytes(b"before")

    damaged = cli("blobs", "get", SHA256, "-o", str(out), code=1)
    assert damaged.stderr.startswith("error: unavailable: ")
    assert out.read_bytes() == b"before"
    left = [name for name in os.listdir(tmp_path) if not name.startswith("store.db")]
    assert left == ["out.bin"]


def test_define_and_list_buckets(cli, store) -> None:
    """A bucket can be created, described and listed, as a table and as JSON."""
    created = cli.json("buckets", "define", "drafts", "--description", "before review")
    assert (created["name"], created["description"], created["objects"], created["bytes"]) == (
        "drafts",
        "before review",
        0,
        0,
    )
    store.put_object("drafts", "k", b"x" * 1_234)

    listed = cli.json("buckets", "list")["buckets"]
    assert [bucket["name"] for bucket in listed if bucket["objects"]] == ["drafts"]
    text = cli("buckets", "list").stdout
    assert "drafts" in text
    assert "1,234" in text
    assert cli("buckets", "define", "drafts").stdout.count("before review") == 1


def test_put_and_get_object_versions(cli, store, file, tmp_path) -> None:
    """Object versions can be uploaded with a content type, shown, listed and downloaded by number."""
    first = cli.json("objects", "put", "nouns", "k", "-", "--content-type", "text/plain", input=b"first")
    assert (first["version"], first["size"], first["content_type"]) == (1, 5, "text/plain")
    lost = cli("objects", "put", "nouns", "k", str(file), code=1)
    assert lost.stderr.startswith("error: version_conflict: the object is at version 1")
    assert "2" in cli("objects", "put", "nouns", "k", str(file), "--expected-version", "1").stdout

    assert cli("objects", "get", "nouns", "k", "--version", "1").stdout_bytes == b"first"
    assert cli("objects", "get", "nouns", "k").stdout_bytes == DATA
    assert cli.json("objects", "show", "nouns", "k", "--version", "1") == first
    assert cli.json("objects", "show", "nouns", "k")["sha256"] == SHA256
    history = cli.json("objects", "history", "nouns", "k", "--limit", "1")
    assert ([version["version"] for version in history["versions"]], history["next"]) == ([1], 1)
    assert "More: --after 1" in cli("objects", "history", "nouns", "k", "--limit", "1").stderr
    assert cli.json("objects", "history", "nouns", "k", "--after", "1")["versions"][0]["version"] == 2


def test_unwritable_output_path_is_reported(cli, store) -> None:
    """A missing directory produces a one-line error that names the requested file."""
    store.put_object("nouns", "k", DATA)
    rejected = cli("objects", "get", "nouns", "k", "--output", "absent/file", code=1)
    expected = "--output: cannot write absent/file: No such file or directory"
    assert rejected.stderr == f"error: invalid_request: {expected}\n"


def test_object_list_is_paginated(cli, store) -> None:
    """Listing supports a cursor and a literal prefix."""
    for key in ("a_b", "axb", "a_c"):
        store.put_object("nouns", key, b"")

    page = cli.json("objects", "list", "nouns", "--prefix", "a_", "--limit", "1")
    assert ([meta["key"] for meta in page["objects"]], page["next"]) == (["a_b"], "a_b")
    rest = cli.json("objects", "list", "nouns", "--prefix", "a_", "--after", "a_b")
    assert ([meta["key"] for meta in rest["objects"]], rest["next"]) == (["a_c"], None)
    assert cli("objects", "list", "nouns", "--limit", "1").stderr == "More: --after a_b\n"
    assert cli("objects", "list", "kits").stdout == "No objects found.\n"


def test_progress_bar_appears_only_on_a_terminal(url, store, file) -> None:
    """A progress bar is shown on stderr only if that is a terminal."""
    command = [sys.executable, "-m", "tessera.cli.main", "blobs", "put", str(file), "--store", url]

    shown = run_on_terminal(command, "stderr")
    piped = subprocess.run(command, capture_output=True, check=True, text=True)

    assert shown.stdout == piped.stdout == SHA256 + "\n"
    assert "100%" in shown.stderr
    assert piped.stderr == ""
