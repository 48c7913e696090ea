"""The standalone Python and JavaScript verifiers agree with Tessera's own verification."""

from __future__ import annotations

import json
import subprocess
import sys
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

import tessera.claims
from tessera.claims.claim_message import decode
from tessera.claims.models import ChunkInfo, TopicMessage
from tessera.claims.rules import winners
from tessera.claims.topic_check import Chain
from tessera.core.timestamps import rfc3339
from tests.claims.log_helpers import IDS, NOON_US, PAYER, SECRET, TOPIC, changed, message, rows

pytestmark = pytest.mark.slow

HERE = Path(tessera.claims.__file__).parent / "verifiers"
COMMANDS = {
    "python": [sys.executable, "-I", str(HERE / "verify_topic.py")],
    "node": ["node", str(HERE / "verify_topic.mjs")],
}
Rows = list[TopicMessage]
RIGHT = message()
FIELDS = json.loads(RIGHT)


def other(**fields: Any) -> bytes:
    """Return a message with one value replaced."""
    return msgspec.json.encode({**FIELDS, **fields})


# Sample topic contents: valid claims and lookalikes.
MESSAGES = [
    b"{}", b"null", b"\xff\xfe", b"\xef\xbb\xbf" + RIGHT, RIGHT + b" ", RIGHT.replace(b'":1,', b'":1.0,'),
    RIGHT.replace(b"{", b'{"type":"lite_claim_v1",'), other(task="Acme"), other(fencing_token=0),
    other(fencing_token=2**53), other(fencing_token=True), other(lease_seconds="600"), other(version=2),
    other(task_title="words"), other(created_at="2027-02-30T00:00:00.000000Z"),
    other(created_at="2027-01-15T24:00:00.000000Z"), other(created_at="0000-01-15T08:00:00.000000Z"),
    other(created_at="2027-01-15T07:57:00.000000Z"), other(claim_id="clm_0000000g"), b"[" * 900, b"{" * 900,
    other(created_at=rfc3339(NOON_US - 179_000_000 + 18_000_000), claim_id="clm_00000002"), RIGHT,
    message(claim_id="clm_00000003", agent_id="agt_2"), message(fencing_token=2, claim_id="clm_00000004"),
    message(task_id="t_2", claim_id="clm_00000005"), message(SECRET[::-1], claim_id="clm_00000006"),
    message(task_id="t_3", claim_id="clm_" + "f" * 40, fencing_token=2**53 - 1, lease_seconds=2**53 - 1),
]  # fmt: skip
LONG = rows(MESSAGES)


def run_verifier(verifier: str, directory: Path, topic: Rows, *more: str) -> tuple[int, str]:
    """Run a verifier on a topic and return its exit code and output."""
    path = directory / "rows.jsonl"
    path.write_bytes(b"\n".join(msgspec.json.encode(row) for row in topic))
    ran = subprocess.run(
        [*COMMANDS[verifier], str(path), *more], capture_output=True, text=True, timeout=60, check=False
    )
    assert ran.stderr == ""
    return ran.returncode, ran.stdout


def claims_of(topic: Rows) -> list[dict[str, Any]]:
    """Build the stored claims that match a topic's rows."""
    won = {winner.claim.claim_id for winner in winners(topic, {PAYER}).values()}
    claims = []
    for row in topic:
        claim = decode(row.message)
        if claim is None or claim.workspace != FIELDS["workspace"] or claim.task == FIELDS["task"]:
            continue
        claims.append(
            {
                "claim_id": claim.claim_id,
                "workspace_id": "ws_a",
                "queue_id": "mail",
                "role_id": "role_writer",
                "agent_id": "agt_1",
                "task_id": "t_2" if claim.fencing_token == 1 else "t_3",
                "fencing_token": claim.fencing_token,
                "lease_seconds": claim.lease_seconds,
                "idempotency_sha256": "once",
                "state": "claimed" if claim.claim_id in won else "missed",
                "topic_id": TOPIC,
                "proof": {
                    name: msgspec.to_builtins(row)[name]
                    for name in ("topic_id", "sequence_number", "consensus_timestamp", "running_hash")
                },
            }
        )
    return claims


@pytest.mark.parametrize("verifier", COMMANDS)
def test_verifiers_find_the_winners(verifier: str, tmp_path: Path) -> None:
    """Each verifier finds the same winners as Tessera in a topic with many invalid messages."""
    code, text = run_verifier(verifier, tmp_path, LONG, "--payer", PAYER)
    won = winners(LONG, {PAYER}).values()

    assert code == 0
    assert text.splitlines() == [
        f"{len(LONG)} rows, hash chain intact",
        f"last running hash {b64encode(LONG[-1].running_hash).decode()}",
        *(
            f"row {winner.sequence_number}: {winner.claim.claim_id} won task {winner.claim.task} under token "
            f"{winner.claim.fencing_token}"
            for winner in sorted(won, key=lambda winner: winner.sequence_number)
        ),
        f"{len(won)} contests, 0 claims compared, ids not checked",
    ]
    assert len(won) == 5


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("verifier", COMMANDS)
def test_rows_may_use_windows_encodings(verifier: str, encoding: str, tmp_path: Path) -> None:
    """A topic that went through PowerShell's `>` is the same topic."""
    path = tmp_path / "rows.jsonl"
    path.write_text("\r\n".join(msgspec.json.encode(row).decode() for row in LONG), encoding, newline="")
    ran = subprocess.run([*COMMANDS[verifier], str(path)], capture_output=True, text=True, timeout=60)

    assert (ran.returncode, ran.stderr) == (0, "")
    assert ran.stdout.startswith(f"{len(LONG)} rows, hash chain intact")


@pytest.mark.parametrize("verifier", COMMANDS)
def test_foreign_and_chunked_rows_win_nothing(verifier: str, tmp_path: Path) -> None:
    """Each leaves out rows that another account paid for, and rows that are part of a longer message."""
    topic = rows([message(), message(claim_id="clm_00000002")])
    chunked = [changed(topic[0], chunk_info=ChunkInfo(number=1, total=2)), topic[1]]

    assert "clm_00000002 won" in run_verifier(verifier, tmp_path, chunked, "--payer", PAYER)[1]
    mixed = rows([message(), message(claim_id="clm_00000002")], payers=["0.0.7", PAYER])
    assert "clm_00000002 won" in run_verifier(verifier, tmp_path, mixed, "--payer", PAYER)[1]
    assert (
        "clm_00000001 won" in run_verifier(verifier, tmp_path, mixed, "--payer", PAYER, "--payer", "0.0.7")[1]
    )


FLIPPED = bytes([LONG[4].message[0] ^ 1]) + LONG[4].message[1:]


@pytest.mark.parametrize("verifier", COMMANDS)
@pytest.mark.parametrize(
    ("change", "row"),
    [
        (lambda t: [*t[:4], changed(t[4], message=FLIPPED), *t[5:]], 5),
        (lambda t: [*t[:4], changed(t[4], running_hash=t[3].running_hash), *t[5:]], 5),
        (lambda t: t[:4] + t[5:], 5),
        (lambda t: [*t[:4], t[5], t[4], *t[6:]], 5),
        (lambda t: [*t[:4], changed(t[4], payer_account_id="0.0.7"), *t[5:]], 5),
        (lambda t: [*t[:4], changed(t[4], consensus_timestamp="1.5"), *t[5:]], 5),
        (lambda t: [*t[:4], changed(t[4], topic_id="0.0.7"), *t[5:]], 5),
        (lambda t: t[1:], 1),
    ],
    ids=["bit", "hash", "missing", "swapped", "payer", "time", "topic", "first"],
)
def test_verifiers_report_the_broken_row(
    verifier: str, change: Callable[[Rows], Rows], row: int, tmp_path: Path
) -> None:
    """Each names the row at which a topic breaks, as the product does, and ends with 1."""
    topic = change(LONG)
    code, text = run_verifier(verifier, tmp_path, topic)
    found = Chain(TOPIC).follow(topic)

    assert found is not None
    assert (code, found.sequence_number) == (1, row)
    assert text.startswith(f"FAILED row {row}: ")


@pytest.mark.parametrize("verifier", COMMANDS)
def test_claims_are_compared(verifier: str, tmp_path: Path) -> None:
    """Each verifier names the winners given the claims, and checks every id given the secret."""
    topic = rows(
        [
            message(task_id="t_2"),
            message(task_id="t_2", claim_id="clm_00000002"),
            message(task_id="t_3", claim_id="clm_00000003", fencing_token=2),
        ]
    )
    claims = tmp_path / "claims.json"
    secret = tmp_path / "secret"
    secret.write_text(SECRET.hex() + "\n")
    listed = claims_of(topic)
    files = ("--claims", str(claims), "--secret", str(secret))

    def verdict(changed_claims: list[dict[str, Any]], *more: str) -> str:
        claims.write_text(json.dumps({"claims": changed_claims, "next": None}))
        return run_verifier(verifier, tmp_path, topic, *(more or files))[1].splitlines()[-1]

    assert len(listed) == 3
    assert verdict(listed) == "2 contests, 3 claims compared, ids checked"
    assert verdict(listed, *files[:2]) == "2 contests, 3 claims compared, ids not checked"
    assert verdict(listed[:2]) == "FAILED row 3: clm_00000003 is not among the claims in the --claims file"
    assert verdict([listed[0], listed[2]]).startswith("FAILED row 2: clm_00000002 is not among the claims")
    for place, fields, why in (
        (0, {"state": "missed"}, "missed, but the log shows that it won"),
        (0, {"state": "reserved"}, "reserved, but the log shows that it won"),
        (0, {"proof": None}, "claimed, but does not say which log row"),
        (1, {"proof": None}, "missed, but does not say which log row"),
        (0, {"proof": {**listed[0]["proof"], "sequence_number": 0}}, "row 0 is missing"),
        (1, {"proof": listed[0]["proof"]}, "row 1 does not contain this claim's message"),
        (1, {"state": "claimed"}, "claimed, but the log shows that it lost"),
        (0, {"agent_id": "agt_9"}, "row 1 disagree on agent_id"),
        (2, {"task_id": "t_9"}, "row 3 disagree on task_id"),
        (0, {"idempotency_sha256": "twice"}, "row 1 disagree on idempotency_sha256"),
        (0, {"fencing_token": 7}, "row 1 disagree on fencing_token or lease_seconds"),
        (0, {"proof": {**listed[0]["proof"], "sequence_number": 9}}, "row 9 is missing"),
        (0, {"proof": {**listed[0]["proof"], "running_hash": "AA=="}}, "row 1 disagree on running_hash"),
        (
            0,
            {"proof": {**listed[0]["proof"], **listed[2]["proof"]}},
            "row 3 does not contain this claim's message",
        ),
    ):
        wrong = list(listed)
        wrong[place] = {**listed[place], **fields}
        line = verdict(wrong)
        assert line.startswith(f"FAILED claim {listed[place]['claim_id']}: ")
        assert why in line
    assert "agent_id" not in verdict([{**listed[0], "agent_id": "agt_9"}, *listed[1:]], *files[:2])
    under_way = {**listed[0], "state": "reserved", "proof": None}
    assert "FAILED row 1: clm_00000001 was the first claim on its task" in verdict([under_way, *listed[1:]])
    claims.write_text(json.dumps({"claims": [{**listed[0], "state": "void"}, *listed[1:]]}))
    code, text = run_verifier(verifier, tmp_path, topic, *files)
    assert (code, text.splitlines()[2].partition(", ")[2]) == (0, "void: it got no lease")
    assert IDS["claim_id"] == listed[0]["claim_id"]


@pytest.mark.parametrize("verifier", COMMANDS)
def test_late_message_is_valid_unless_it_won(verifier: str, tmp_path: Path) -> None:
    """A late message is valid for a missed or void claim, but a failure for a won claim."""
    topic = rows([message(task_id="t_2"), message(task_id="t_2", claim_id="clm_00000002")])
    listed = claims_of(topic)
    late = rows(
        [
            message(task_id="t_2"),
            message(task_id="t_2", claim_id="clm_00000002", created_at="2027-01-15T07:50:00.000000Z"),
        ]
    )
    listed[1]["proof"]["running_hash"] = b64encode(late[1].running_hash).decode()
    for state, code in (("missed", 0), ("void", 0), ("claimed", 1)):
        listed[1]["state"] = state
        (tmp_path / "claims").write_text(json.dumps({"claims": listed}))
        assert run_verifier(verifier, tmp_path, late, "--claims", str(tmp_path / "claims"))[0] == code


@pytest.mark.parametrize("verifier", COMMANDS)
def test_saved_hash_detects_truncation(verifier: str, tmp_path: Path) -> None:
    """Each verifier prints the last running hash, finds a saved hash later, and detects truncation."""
    text = run_verifier(verifier, tmp_path, LONG[:9])[1].splitlines()[1]
    kept = text.removeprefix("last running hash ")

    code, longer = run_verifier(verifier, tmp_path, LONG, "--last-hash", kept)
    assert (code, longer.splitlines()[2]) == (0, "row 9 has the saved hash")
    code, shorter = run_verifier(verifier, tmp_path, LONG[:8], "--last-hash", kept)
    assert (code, shorter.splitlines()[-1]) == (
        1,
        "FAILED the log ends at row 8 without reaching the --last-hash value, so it was cut short or "
        "rewritten",
    )


@pytest.mark.parametrize("verifier", COMMANDS)
@pytest.mark.parametrize(
    ("files", "why"),
    [
        (["none"], "none: No such file or directory"),
        (["words"], "words: not valid JSON or JSON Lines"),
        (["bytes"], "bytes: not a text file"),
        (["list"], "list: expected a list of messages that all have the field consensus_timestamp"),
        (["claims"], "claims: expected a list of messages that all have the field consensus_timestamp"),
        (["rows", "--claims", "rows"], "rows: expected a list of claims that all have the field claim_id"),
        (
            ["rows", "--claims", "one claim", "--secret", "rows"],
            "rows: the --secret file must contain only hex digits",
        ),
        (["rows", "--claims", "no claims", "--secret", "secret"], "no claims: contains no claims"),
        (["rows", "--claims", "nothing"], "nothing: contains no claims"),
        (["rows", "--claims", "far claim"], "far claim: these claims belong to a different log"),
        (["nothing"], "nothing: contains no messages"),
        (["rows", "--payer", "0.0.7"], "--payer 0.0.7: no message in the log is from this account"),
        (["rows", "--payer", ""], "--payer : no message in the log is from this account"),
        (["rows", "--claims", ""], "error: "),
        (["rows", "--last-hash", "AA=="], "--last-hash: expected 64 characters"),
        (["rows", "--secret", "words"], "--secret requires --claims"),
        ([], "usage:"),
        (["rows", "--nothing"], "usage:"),
    ],
)
def test_unusable_input_is_a_usage_error(verifier: str, files: list[str], why: str, tmp_path: Path) -> None:
    """Unusable input or wrong usage exits 2 with a one-line error, and is not reported as a failure."""
    (tmp_path / "rows").write_bytes(msgspec.json.encode(LONG[:1]).strip(b"[]"))
    (tmp_path / "claims").write_text('{"claims": [{"claim_id": "clm_00000001"}]}')
    (tmp_path / "no claims").write_text('{"claims": []}')
    (tmp_path / "nothing").write_text("")
    (tmp_path / "secret").write_text(SECRET.hex())
    (claim,) = claims_of(rows([message(task_id="t_2")]))
    (tmp_path / "one claim").write_text(json.dumps(claim))
    (tmp_path / "far claim").write_text(json.dumps({**claim, "topic_id": "0.0.1"}))
    (tmp_path / "words").write_text("words\n")
    (tmp_path / "bytes").write_bytes(b"\xff\xfd")
    (tmp_path / "list").write_text("[1]")
    ran = subprocess.run(
        [*COMMANDS[verifier], *files], capture_output=True, text=True, timeout=60, check=False, cwd=tmp_path
    )

    assert ran.returncode == 2
    assert why in ran.stderr
    assert "Traceback" not in ran.stderr
    assert "FAILED" not in ran.stdout
