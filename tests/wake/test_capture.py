"""The capture file: its contents, replay, and recovery from damage."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.wake.conftest import Daemon, WakeHarness

pytestmark = pytest.mark.costly


def ids(capture: Path) -> list[str]:
    return [json.loads(line)["message_id"] for line in capture.read_text().splitlines()]


def replay_counts(daemon: Daemon, path: Path, *words: str, code: int = 0) -> dict[str, int]:
    return json.loads(daemon.run("replay", str(path), "--json", *words, code=code).stdout)


def test_replaying_the_live_capture_sends_each_wake_once(daemon: Daemon) -> None:
    """Replaying the file that the service appends to terminates, and later replays send nothing.

    This also holds for a copy that contains the replayed wakes.
    """
    daemon.start()
    out = daemon.directory / "out.txt"
    daemon.register("file", {"path": str(out)}, delivery_ack_mode="injected")
    sent = [daemon.send(f"k{number}", f"hello {number}") for number in range(2)]
    capture = daemon.directory / "state" / "capture.jsonl"

    assert replay_counts(daemon, capture, "--dry-run") == {"would_send": 2}
    assert replay_counts(daemon, capture) == {"sent": 2}
    assert replay_counts(daemon, capture, "--dry-run") == {"deduplicated": 4}
    assert replay_counts(daemon, capture) == {"deduplicated": 4}
    copy = shutil.copy(capture, daemon.directory / "copy.jsonl")
    assert replay_counts(daemon, copy) == {"deduplicated": 4}

    assert ids(capture)[:2] == [message["message_id"] for message in sent]
    daemon.until_state(ids(capture)[-1], "injected")
    assert out.read_text().count("\nhello ") == 4


def test_chain_of_replays_counts_as_one_wake(daemon: Daemon) -> None:
    """A wake that was replayed repeatedly, each time keyed by the previous id, is sent only once."""
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    wake = {"client_id": "cli", "sender_repo": "operator", "target_repo": "api", "body": "once"}
    lines = [wake | {"message_id": "m_0", "idempotency_key": "k"}]
    lines += [
        wake | {"client_id": "tamq-replay", "message_id": f"m_{n}", "idempotency_key": f"m_{n - 1}"}
        for n in range(1, 5)
    ]
    path = daemon.directory / "loop.jsonl"
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))

    assert replay_counts(daemon, path, "--dry-run") == {"would_send": 1, "deduplicated": 4}
    assert replay_counts(daemon, path) == {"sent": 1, "deduplicated": 4}


def test_dry_run_predicts_the_replay(daemon: Daemon) -> None:
    """A dry run reports the same errors as a replay and stores nothing. A BOM and CRLF are accepted."""
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    path = daemon.directory / "lines.jsonl"
    wake = {"sender_repo": "operator", "target_repo": "api", "body": "x"}
    lines = [wake, wake | {"target_repo": "nosuch"}, wake | {"target_repo": "web"}, wake | {"body": " "}]
    path.write_text("\ufeff" + "".join(json.dumps(line) + "\r\n" for line in lines), newline="")

    dry = daemon.run("replay", str(path), "--dry-run", code=1)
    assert daemon.client.call("history")["high_water"] == 0
    real = daemon.run("replay", str(path), code=1)

    assert (dry.stdout, real.stdout) == ("3 refused, 1 would_send\n", "3 refused, 1 sent\n")
    assert dry.stderr == real.stderr
    assert [line.split(": ")[1] for line in dry.stderr.splitlines()] == [
        "unknown_repo",
        "unavailable",
        "invalid_request",
    ]


@pytest.mark.parametrize(
    "tail",
    [b"\n", b"\n\n  \n", b"a note of mine\n", b'{"message_id": "m_elsewhere"}\n', b'{"message_id": 7}\n',
     b"[1]\n", b"\xff\xfe\n", b'{"message_id": "m_cut', b"\n{"],
)  # fmt: skip
def test_trailing_garbage_is_tolerated(wake_harness: WakeHarness, tail: bytes) -> None:
    """The service starts and neither loses nor duplicates a line, whatever ends the capture file."""
    wake_harness.file_endpoint()
    sent = [wake_harness.send("k1")["message_id"], wake_harness.send("k2")["message_id"]]
    capture = wake_harness.directory / "state" / "capture.jsonl"
    with capture.open("ab") as file:
        file.write(tail)

    wake_harness.reopen()
    sent.append(wake_harness.send("k3")["message_id"])

    lines = capture.read_bytes().splitlines()
    assert [line for line in lines if b'"idempotency_key"' in line] == [
        line for line in lines if any(message.encode() in line for message in sent)
    ]
    assert [capture.read_bytes().count(message.encode()) for message in sent] == [1, 1, 1]


def test_missing_final_newline_is_tolerated(wake_harness: WakeHarness) -> None:
    """No line is lost if an editor strips the final newline."""
    wake_harness.file_endpoint()
    first = wake_harness.send("k1")["message_id"]
    capture = wake_harness.directory / "state" / "capture.jsonl"
    capture.write_bytes(capture.read_bytes().rstrip(b"\n"))
    wake_harness.reopen()
    assert ids(capture) == [first]
    second = wake_harness.send("k2")["message_id"]
    assert ids(capture) == [first, second]


def test_unwritable_capture_does_not_block_wakes(
    wake_harness: WakeHarness, caplog: pytest.LogCaptureFixture
) -> None:
    """The error is logged, and the missing lines are written in order once the file is writable."""
    wake_harness.file_endpoint()
    capture = wake_harness.directory / "state" / "capture.jsonl"
    sent = [wake_harness.send("k1")["message_id"]]
    backup = capture.rename(capture.with_suffix(".aside"))
    capture.mkdir()
    sent.append(wake_harness.send("k2")["message_id"])
    wake_harness.reopen()
    sent.append(wake_harness.send("k3")["message_id"])
    assert f"cannot write the capture file {capture}: Is a directory" in caplog.text

    capture.rmdir()
    backup.rename(capture)
    sent.append(wake_harness.send("k4")["message_id"])

    assert ids(capture) == sent
