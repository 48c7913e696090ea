"""Verify an exported log of Tessera task claims: its order, its hash chain and who won each task.

    python verify_topic.py ROWS [--last-hash HASH] [--payer ACCOUNT]... [--claims CLAIMS] [--secret SECRET]

Each row of the log is one agent's request for a task. There is one log for each agent role, such as
role_writer.

ROWS    A file with the whole log, from `tessera lite export role_writer` or from the Hedera ledger's REST
        API. Either JSON Lines, or JSON with a "messages" list.
HASH    The "last running hash" printed by an earlier run. Detects a log that was since cut short or
        rewritten.
ACCOUNT A sender account whose rows are trusted. Default: all accounts.
CLAIMS  Tessera's own records, from `tessera lite export role_writer --claims`, to compare with the log.
SECRET  A file with the key, in hex, that the ids in the log were hashed with. Without it, the task and
        agent ids in CLAIMS are not checked.

Requires only Python. Exits with 0 if the log is valid, 1 if it is not (see the line starting with FAILED),
and 2 if the input is unusable (see the line starting with error).

Each row has a running hash, computed as on Hedera: the SHA-384 of the previous hash, the row's metadata and
the message's own SHA-384, as serialized by Java's ObjectOutputStream. Among rows with the same task and
fencing token (a "contest"), the first valid row wins.
"""

from __future__ import annotations

import argparse
import base64
import calendar
import hashlib
import hmac
import json
import re
import struct
import sys
from collections.abc import Iterator
from typing import Any

Row = dict[str, Any]
Found = list[tuple[Row, bytes]]
Won = dict[tuple[str, int], tuple[Row, Row]]

HEAD = bytes.fromhex("aced0005757200025b42acf317f8060854e0020000787000000030")
TAIL = bytes.fromhex("7571007e000000000030")
LATE_NS = 180 * 10**9  # a claim that takes longer to reach the log cannot win
COMMITMENT = r"[0-9a-f]{64}"
NUMBER = None
FIELDS = {  # the exact fields of a claim message, in order, with their formats
    "type": r"lite_claim_v1",
    "version": NUMBER,
    "claim_id": r"clm_[0-9a-f]{8,40}",
    "workspace": COMMITMENT,
    "queue": COMMITMENT,
    "role": COMMITMENT,
    "task": COMMITMENT,
    "agent": COMMITMENT,
    "fencing_token": NUMBER,
    "lease_seconds": NUMBER,
    "idempotency_sha256": COMMITMENT,
    "created_at": r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\.[0-9]{6}Z",
}
NAMED = {  # each hashed message field, and the claim field that it is a hash of
    "workspace": "workspace_id", "queue": "queue_id", "role": "role_id", "task": "task_id",
    "agent": "agent_id", "idempotency_sha256": "idempotency_sha256",
}  # fmt: skip
NEEDED = {  # the required fields of each type of input
    "messages": (
        "consensus_timestamp",
        "message",
        "payer_account_id",
        "running_hash",
        "running_hash_version",
        "sequence_number",
        "topic_id",
    ),
    "claims": ("claim_id", *NAMED.values(), "fencing_token", "lease_seconds", "state", "topic_id", "proof"),
}


class Failed(Exception):
    """The topic or a claim failed verification."""


class Unreadable(Exception):
    """An input file or option is missing or invalid."""


def entity(text: str) -> list[int]:
    """Parse a topic or account id such as `0.0.1234` into `[0, 0, 1234]`."""
    if not re.fullmatch(r"(0|[1-9][0-9]{0,17})(\.(0|[1-9][0-9]{0,17})){2}", text, re.ASCII):
        raise ValueError(text)
    return [int(part) for part in text.split(".")]


def nanoseconds(stamp: str) -> int:
    """Parse a timestamp such as `1700000000.000000042` into nanoseconds."""
    if not re.fullmatch(r"[0-9]+\.[0-9]{9}", stamp, re.ASCII):
        raise ValueError(stamp)
    return int(stamp.replace(".", ""))


def running_hash(previous: bytes, row: Row, message: bytes) -> bytes:
    """Compute the hash that links the log entry `row` to the `previous` entry's hash."""
    seconds, nanos = divmod(nanoseconds(row["consensus_timestamp"]), 10**9)
    payer = entity(row["payer_account_id"])
    topic = entity(row["topic_id"])
    numbers = struct.pack(">8qiq", 3, *payer, *topic, seconds, nanos, row["sequence_number"])
    content = hashlib.sha384(message).digest()
    return hashlib.sha384(HEAD + previous + b"\x77\x4c" + numbers + TAIL + content).digest()


def checked(rows: list[Row]) -> Found:
    """Verify the log's hash chain, and return each entry with its decoded message."""
    found: Found = []
    previous = bytes(48)
    last_ns = 0
    for number, row in enumerate(rows, 1):
        if row["sequence_number"] != number:
            raise Failed(f"row {number}: missing; the next row in the file is {row['sequence_number']}")
        try:
            message = decoded(row["message"])
            digest = running_hash(previous, row, message)
            consensus_ns = nanoseconds(row["consensus_timestamp"])
        except (ValueError, TypeError, struct.error):
            raise Failed(f"row {number}: malformed timestamp, id, number or message") from None
        if row["topic_id"] != rows[0]["topic_id"]:
            raise Failed(f"row {number}: its topic_id differs from row 1's, so the file mixes different logs")
        if row["running_hash_version"] != 3 or base64.b64encode(digest).decode() != row["running_hash"]:
            raise Failed(f"row {number}: its running hash is wrong, so the log was altered or corrupted")
        if consensus_ns <= last_ns:
            raise Failed(f"row {number}: its timestamp is not later than the previous row's")
        previous = digest
        last_ns = consensus_ns
        found.append((row, message))
    return found


def decoded(text: str) -> bytes:
    """Decode base64, accepting only its canonical form."""
    message = base64.b64decode(text, validate=True)
    if base64.b64encode(message).decode() != text:
        raise ValueError(text)
    return message


def created_ns(stamp: str) -> int:
    """Parse a claim's creation time into nanoseconds. Raises `ValueError` if the date is invalid."""
    year, month, day, hour, minute, second, micros = map(int, re.split(r"\D", stamp.rstrip("Z")))
    right = year >= 1 and 1 <= month <= 12 and hour < 24 and minute < 60 and second < 60
    if not right or not 1 <= day <= calendar.monthrange(year, month)[1]:
        raise ValueError(stamp)
    return calendar.timegm((year, month, day, hour, minute, second)) * 10**9 + micros * 1000


def claim_of(row: Row, message: bytes) -> Row | None:
    """Parse a log message as a task claim, or return None if it is not a valid claim.

    A claim is not valid if it was logged more than 180 seconds after its `created_at` time.
    """
    chunk = row.get("chunk_info")
    if len(message) > 1024 or (chunk is not None and chunk["total"] != 1):
        return None
    try:
        claim: Row = json.loads(message)
        if type(claim) is not dict or json.dumps(claim, separators=(",", ":")).encode() != message:
            return None
        if list(claim) != list(FIELDS) or claim["version"] != 1:
            return None
        for name, form in FIELDS.items():
            value = claim[name]
            if form is NUMBER:
                if type(value) is not int or not 1 <= value < 2**53:
                    return None
            elif type(value) is not str or not re.fullmatch(form, value, re.ASCII):
                return None
        late = nanoseconds(row["consensus_timestamp"]) - created_ns(claim["created_at"]) > LATE_NS
    except (ValueError, RecursionError):
        return None
    return None if late else claim


def compare(claim: Row, found: Found, won: Won, secret: bytes | None) -> None:
    """Compare Tessera's record of one attempt to claim a task with the matching row of the audit log.

    `claim` comes from the `--claims` file. Raises `Failed` if the two disagree.
    """
    name = f"claim {claim['claim_id']}"
    proof = claim["proof"]
    if proof is None:
        if claim["state"] in ("claimed", "missed"):
            raise Failed(
                f"{name}: the --claims file lists this claim as {claim['state']}, but does not say which "
                "log row records it"
            )
        return
    number = proof["sequence_number"]
    if type(number) is not int or not 1 <= number <= len(found):
        raise Failed(f"{name}: row {number} is missing from the exported log")
    row, message = found[number - 1]
    for field in ("topic_id", "running_hash", "consensus_timestamp"):
        if proof[field] is not None and proof[field] != row[field]:
            raise Failed(f"{name}: the --claims file and log row {number} disagree on {field}")
    logged = claim_of(row, message)
    if logged is None and claim["state"] != "claimed" and f'"{claim["claim_id"]}"'.encode() in message:
        return  # arrived too late
    if logged is None or logged["claim_id"] != claim["claim_id"]:
        raise Failed(f"{name}: row {number} does not contain this claim's message, or the message is invalid")
    if logged["fencing_token"] != claim["fencing_token"] or logged["lease_seconds"] != claim["lease_seconds"]:
        raise Failed(
            f"{name}: the --claims file and log row {number} disagree on fencing_token or lease_seconds"
        )
    best = won.get((logged["task"], logged["fencing_token"]))
    wins = best is not None and best[1]["claim_id"] == claim["claim_id"]
    if wins != (claim["state"] == "claimed") and claim["state"] != "void":
        raise Failed(
            f"{name}: the --claims file lists this claim as {claim['state']}, but the log shows that it "
            f"{'won' if wins else 'lost'}"
        )
    for field, named in NAMED.items():
        content = f"lite_claim_v1\0{field.split('_')[0]}\0{claim[named]}".encode()
        if secret and hmac.new(secret, content, "sha256").hexdigest() != logged[field]:
            raise Failed(
                f"{name}: the --claims file and log row {number} disagree on {named}, or --secret is wrong"
            )


def documents(path: str, name: str) -> list[Row]:
    """Read a list of objects from a JSON or JSON Lines file.

    Each JSON document is either one object, or a wrapper with a list of objects under the key `name`. Raises
    `Unreadable` if the file has no objects or an object lacks a required field.
    """
    text = content(path)
    try:
        whole = [json.loads(text)]
    except ValueError:
        try:
            whole = [json.loads(line) for line in text.splitlines() if line.strip()]
        except ValueError:
            raise Unreadable(f"{path}: not valid JSON or JSON Lines") from None
    lists = [document.get(name, [document]) if type(document) is dict else [document] for document in whole]
    found = [item for group in lists for item in group]
    if not found:
        raise Unreadable(f"{path}: contains no {name}, so there is nothing to check")
    for needed in NEEDED[name]:
        if not all(type(item) is dict and needed in item for item in found):
            raise Unreadable(f"{path}: expected a list of {name} that all have the field {needed}")
    return found


def content(path: str) -> str:
    """Read a file as UTF-8, or as the UTF-16 that PowerShell's `>` writes."""
    try:
        with open(path, "rb") as file:
            read = file.read()
        return read.decode("utf-16" if read[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig")
    except (OSError, ValueError) as error:
        raise Unreadable(f"{path}: {getattr(error, 'strerror', None) or 'not a text file'}") from None


def secret_in(path: str) -> bytes:
    """Read a hex secret from a file."""
    text = content(path).strip()
    if not re.fullmatch("([0-9a-f]{2})+", text, re.ASCII):
        raise Unreadable(f"{path}: the --secret file must contain only hex digits")
    return bytes.fromhex(text)


def find_hash(found: Found, saved: str) -> int:
    """Return the sequence number of the log entry that has the hash `saved` (from `--last-hash`)."""
    if not re.fullmatch("[A-Za-z0-9+/]{64}", saved, re.ASCII):
        raise Unreadable(
            "--last-hash: expected 64 characters of base64, as printed after 'last running hash'"
        )
    for row, _ in found:
        if row["running_hash"] == saved:
            return int(row["sequence_number"])
    raise Failed(
        f"the log ends at row {len(found)} without reaching the --last-hash value, so it was cut short or "
        "rewritten"
    )


def main(args: argparse.Namespace) -> Iterator[str]:
    """Verify the exported log that `args` names, and yield the lines of the report."""
    found = checked(documents(args.rows, "messages"))
    yield f"{len(found)} rows, hash chain intact"
    yield f"last running hash {found[-1][0]['running_hash']}"
    if args.last_hash is not None:
        yield f"row {find_hash(found, args.last_hash)} has the saved hash"
    for payer in args.payer:
        if all(row["payer_account_id"] != payer for row, _ in found):
            raise Unreadable(f"--payer {payer}: no message in the log is from this account: check the id")
    counted = [item for item in found if not args.payer or item[0]["payer_account_id"] in args.payer]
    logged = [(row, claim) for row, message in counted if (claim := claim_of(row, message)) is not None]
    won: Won = {}  # the winner of each contest, in topic order
    for row, item in logged:
        won.setdefault((item["task"], item["fencing_token"]), (row, item))
    listed = documents(args.claims, "claims") if args.claims is not None else []
    claims = {item["claim_id"]: item for item in listed if item["topic_id"] == found[0][0]["topic_id"]}
    if listed and not claims:
        raise Unreadable(
            f"{args.claims}: these claims belong to a different log: export both files for the same role, "
            "with `tessera lite export ROLE` and `tessera lite export ROLE --claims`"
        )
    secret = secret_in(args.secret) if args.secret is not None else None
    for claim in claims.values():
        compare(claim, found, won, secret)
    for row, item in logged if claims else []:
        if item["claim_id"] not in claims:
            raise Failed(
                f"row {row['sequence_number']}: {item['claim_id']} is not among the claims in the "
                "--claims file"
            )
    for row, item in won.values():
        yield winner(row, item, claims.get(item["claim_id"]))
    yield f"{len(won)} contests, {len(claims)} claims compared, ids {'' if secret else 'not '}checked"


def winner(row: Row, logged: Row, claim: Row | None) -> str:
    """Format the report line for a claim that won its task."""
    name = f"row {row['sequence_number']}: {logged['claim_id']}"
    token = logged["fencing_token"]
    if claim is None:
        return f"{name} won task {logged['task']} under token {token}"
    if claim["proof"] is None and claim["state"] != "void":
        raise Failed(
            f"{name} was the first claim on its task, but the --claims file still lists it as "
            f"{claim['state']}: run `tessera lite recover` and export the claims again"
        )
    void = ", void: it got no lease" if claim["state"] == "void" else ""
    return f"{name} won task {claim['task_id']} under token {token} for {claim['agent_id']}{void}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("rows", metavar="ROWS")
    parser.add_argument("--payer", metavar="ACCOUNT", action="append", default=[])
    for option, placeholder in (("--last-hash", "HASH"), ("--claims", "CLAIMS"), ("--secret", "SECRET")):
        parser.add_argument(option, metavar=placeholder)
    arguments = parser.parse_args()
    try:
        if arguments.secret is not None and arguments.claims is None:
            raise Unreadable("--secret requires --claims")
        for report_line in main(arguments):
            sys.stdout.write(report_line + "\n")
    except Unreadable as problem:
        sys.stderr.write(f"error: {problem}\n")
        sys.exit(2)
    except Failed as failure:
        sys.stdout.write(f"FAILED {failure}\n")
        sys.exit(1)
