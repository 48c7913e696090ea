"""Verify that a signed Merkle tree includes a removed task's receipts (hashes of its results).

    python verify_receipt.py PROOF [--root ROOT] [--key KEY] [--result RESULT]

PROOF   A file with the output of `tessera retention proof TASK --json`.
ROOT    A file with the saved output of `tessera retention root`. The proof must be for that root, so pass
        the same --root to `tessera retention proof`.
KEY     The public key that the store's owner published. Default: the key in PROOF.
RESULT  A file with the saved output of `tessera tasks results TASK --json`. Each result in it must match a
        receipt in PROOF.

Requires only Python. Exits 0 if the proof is valid, 1 if it is not (see the line that starts with FAILED),
and 2 if the input cannot be read (see the line that starts with error).

Each leaf of the tree is the SHA-256 of a zero byte and five space-separated fields: task id, fencing token,
state, time and receipt. The tree follows RFC 9162. A signed root has three lines (the tree's name, size and
root hash), an empty line, and an Ed25519 signature (RFC 8032) of the three lines.
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import json
import sys
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

Point = tuple[int, int, int, int]

PRIME = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
CURVE = -121665 * pow(121666, PRIME - 2, PRIME) % PRIME
ROOT_OF_MINUS_ONE = pow(2, (PRIME - 1) // 4, PRIME)


class Failed(Exception):
    """A check failed."""


class Unreadable(Exception):
    """An input file is missing or has the wrong format."""


def add_points(first: Point, second: Point) -> Point:
    """Return the sum of two points on the Ed25519 curve."""
    a = (first[1] - first[0]) * (second[1] - second[0]) % PRIME
    b = (first[1] + first[0]) * (second[1] + second[0]) % PRIME
    c = 2 * first[3] * second[3] * CURVE % PRIME
    d = 2 * first[2] * second[2] % PRIME
    e = b - a
    f = d - c
    g = d + c
    h = b + a
    return e * f % PRIME, g * h % PRIME, f * g % PRIME, e * h % PRIME


def multiply(number: int, point: Point) -> Point:
    """Multiply a point on the Ed25519 curve by a scalar."""
    result: Point = (0, 1, 1, 0)
    while number:
        if number & 1:
            result = add_points(result, point)
        point = add_points(point, point)
        number = number >> 1
    return result


def decode_point(text: bytes) -> Point:
    """Decode a point on the Ed25519 curve from 32 bytes. Raise `ValueError` if they are invalid."""
    sign = text[31] >> 7
    y = int.from_bytes(text, "little") & (1 << 255) - 1
    square = (y * y - 1) * pow(CURVE * y * y + 1, PRIME - 2, PRIME) % PRIME
    x = pow(square, (PRIME + 3) // 8, PRIME)
    if (x * x - square) % PRIME:
        x = x * ROOT_OF_MINUS_ONE % PRIME
    if y >= PRIME or (x * x - square) % PRIME or (x == 0 and sign):
        raise ValueError("invalid point")
    x = PRIME - x if x & 1 != sign else x
    return x, y, 1, x * y % PRIME


BASE = decode_point((4 * pow(5, PRIME - 2, PRIME) % PRIME).to_bytes(32, "little"))


def is_signed(public: bytes, message: bytes, signature: bytes) -> bool:
    """Return True if `signature` is a valid Ed25519 signature of `message`."""
    try:
        key = decode_point(public)
        commitment = decode_point(signature[:32])
    except (ValueError, IndexError):
        return False
    number = int.from_bytes(signature[32:], "little")
    challenge = int.from_bytes(hashlib.sha512(signature[:32] + public + message).digest(), "little") % ORDER
    left = multiply(number, BASE)
    right = add_points(commitment, multiply(challenge, key))
    same = (
        (left[0] * right[2] - right[0] * left[2]) % PRIME
        == 0
        == (left[1] * right[2] - right[1] * left[2]) % PRIME
    )
    return len(signature) == 64 and number < ORDER and same


def verified_root(note: str, key: str) -> tuple[int, bytes]:
    """Verify `note`, the signed text of a Merkle root, and return the tree's size and root hash."""
    body, _, signatures = note.replace("\r\n", "\n").partition("\n\n")
    try:
        origin, size, digest = body.split("\n")
        name, key_id, text = key.split("+", 2)
        kind_and_key = base64.b64decode(text, validate=True)
        for line in signatures.splitlines():
            dash, signer, encoded = line.split(" ")
            raw = base64.b64decode(encoded, validate=True)
            ours = (dash, signer, raw[:4].hex(), kind_and_key[:1]) == ("\u2014", name, key_id, b"\1")
            if ours and name == origin and is_signed(kind_and_key[1:], f"{body}\n".encode(), raw[4:]):
                return int(size), base64.b64decode(digest, validate=True)
    except ValueError:
        pass
    raise Failed("the root's signature does not match the public key")


def root_from_proof(entry: str, leaf: int, size: int, proof: list[str]) -> bytes | None:
    """Return the root computed from a leaf and its proof, or None if the proof has the wrong length."""
    node = hashlib.sha256(b"\0" + entry.encode()).digest()
    index = leaf
    last = size - 1
    for sibling in map(bytes.fromhex, proof):
        if last == 0:
            return None
        if index & 1 or index == last:
            node = hashlib.sha256(b"\1" + sibling + node).digest()
            while index and not index & 1:
                index = index >> 1
                last = last >> 1
        else:
            node = hashlib.sha256(b"\1" + node + sibling).digest()
        index = index >> 1
        last = last >> 1
    return node if last == 0 and 0 <= leaf < size else None


def read_text(path: str) -> str:
    """Read a text file in UTF-8, or in the UTF-16 that PowerShell's `>` writes."""
    try:
        with open(path, "rb") as file:
            read = file.read()
        return read.decode("utf-16" if read[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig")
    except (OSError, ValueError) as error:
        raise Unreadable(f"{path}: {getattr(error, 'strerror', None) or 'not a text file'}") from None


def read_json(path: str) -> Any:
    """Read a JSON file."""
    try:
        return json.loads(read_text(path))
    except ValueError:
        raise Unreadable(f"{path}: not valid JSON") from None


def main(args: argparse.Namespace) -> Iterator[str]:
    """Run the requested checks, and yield a line of output for each that passes."""
    proof = read_json(args.proof)
    try:
        task = proof["task_id"]
        receipts = proof["receipts"]
        key = proof["public_key"] if args.key is None else args.key
        note = proof["signed_root"] if args.root is None else read_text(args.root)
        entries = [
            (
                f"{task} {receipt['fencing_token']} {receipt['state']} {receipt['at']} "
                f"{receipt['sha256'] or '-'}",
                receipt,
            )
            for receipt in receipts
        ]
    except (KeyError, TypeError):
        raise Unreadable(f"{args.proof}: not the output of `tessera retention proof --json`") from None
    size, root = verified_root(note, key)
    if size != proof["size"]:
        raise Failed(
            f"the root is for a log of {size} receipts, but the proof is for a log of {proof['size']}: "
            "create a new proof with `tessera retention proof TASK --json --root ROOT`"
        )
    for entry, receipt in entries:
        try:
            computed = root_from_proof(entry, receipt["leaf"], size, receipt["proof"])
        except (ValueError, TypeError):
            computed = None
        if computed != root:
            raise Failed(
                f"leaf {receipt['leaf']}: this receipt does not match the signed root hash. "
                "The proof was altered, or the root is from another store"
            )
        yield f"leaf {receipt['leaf']} of {size}: {entry}"
    if args.result is not None:
        yield check_results(read_json(args.result), task, {receipt["sha256"] for receipt in receipts})
    yield f"signed by {key}"


def check_results(result: Any, task: str, receipts: set[str | None]) -> str:
    """Check that the SHA-256 of each saved task result is one of the hashes in `receipts`.

    `result` is the parsed JSON of this script's `--result` file. Return a summary line, or raise `Failed`.
    """
    result = result.get("results", result) if isinstance(result, dict) else result
    results = result if isinstance(result, list) else [result]
    for saved in results:
        try:
            fields = {name: saved[name] for name in ("task_id", "fencing_token", "ok", "output", "error")}
        except (KeyError, TypeError):
            raise Unreadable("--result: not the output of `tessera tasks results --json`") from None
        computed = hashlib.sha256(canonical(fields).encode()).hexdigest()
        if fields["task_id"] != task or computed not in receipts:
            raise Failed(
                f"the result of {fields['task_id']} (fencing token {fields['fencing_token']}) matches no "
                "receipt in the proof: the result was altered, or the proof is for another task"
            )
    return f"{len(results)} results match their receipts"


def canonical(value: Any) -> str:
    """Serialize a value as canonical JSON (RFC 8785): JavaScript's format, with sorted keys."""
    if isinstance(value, dict):
        keys = sorted(value, key=lambda key: key.encode("utf-16-be"))
        return "{" + ",".join(f"{canonical(key)}:{canonical(value[key])}" for key in keys) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(canonical, value)) + "]"
    return number(value) if isinstance(value, float) else json.dumps(value, ensure_ascii=False)


def number(value: float) -> str:
    """Format a number as JavaScript does, with the fewest digits that round-trip."""
    sign, digits, exponent = Decimal(repr(value)).normalize().as_tuple()
    text = "".join(map(str, digits))
    minus = "-" if sign and value else ""
    point = len(text) + int(exponent)  # digits before the decimal point
    if value == 0 or len(text) <= point <= 21:
        return minus + text + "0" * (point - len(text))
    if 0 < point <= 21:
        return f"{minus}{text[:point]}.{text[point:]}"
    if -6 < point <= 0:
        return f"{minus}0.{'0' * -point}{text}"
    return f"{minus}{text[0]}{'.' if text[1:] else ''}{text[1:]}e{point - 1:+d}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("proof", metavar="PROOF")
    for option in ("--root", "--key", "--result"):
        parser.add_argument(option, metavar=option[2:].upper())
    try:
        for output_line in main(parser.parse_args()):
            sys.stdout.write(output_line + "\n")
    except Unreadable as unreadable:
        sys.stderr.write(f"error: {unreadable}\n")
        sys.exit(2)
    except Failed as failure:
        sys.stdout.write(f"FAILED {failure}\n")
        sys.exit(1)
