"""Check what stays of a removed task: that its receipts are leaves of a signed tree.

    python verify_receipt.py PROOF [--root ROOT] [--key KEY] [--result RESULT]

PROOF   what `tessera retention proof TASK --json` prints.
ROOT    a signed root that was kept, as `tessera retention root` prints it: the proof must be for that tree.
        So give the same --root to `tessera retention proof`.
KEY     the public key that the store's owner has published; left out, the one in PROOF counts.
RESULT  results that somebody kept, as `tessera tasks results TASK --json` prints them: each must have its
        receipt here.

Needs nothing but Python. Exit code 0: all holds; 1: the line that begins with FAILED says what does not;
2: there is nothing to check, and the line that begins with error says why.
A leaf is the SHA-256 of a zero byte and of five words: task, token, state, time, receipt. The tree is that of
RFC 9162, the signature Ed25519 (RFC 8032) over the text before the empty line.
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
    """Something does not hold."""


class Unreadable(Exception):
    """A file that is to be checked is none, or is something else."""


def added(one: Point, other: Point) -> Point:
    """Two points of the curve, added."""
    a = (one[1] - one[0]) * (other[1] - other[0]) % PRIME
    b = (one[1] + one[0]) * (other[1] + other[0]) % PRIME
    c, d = 2 * one[3] * other[3] * CURVE % PRIME, 2 * one[2] * other[2] % PRIME
    e, f, g, h = b - a, d - c, d + c, b + a
    return e * f % PRIME, g * h % PRIME, f * g % PRIME, e * h % PRIME


def times(number: int, point: Point) -> Point:
    """A point, so many times."""
    found: Point = (0, 1, 1, 0)
    while number:
        if number & 1:
            found = added(found, point)
        point, number = added(point, point), number >> 1
    return found


def point_of(text: bytes) -> Point:
    """The point that 32 bytes stand for; raises ValueError for none."""
    sign, y = text[31] >> 7, int.from_bytes(text, "little") & (1 << 255) - 1
    square = (y * y - 1) * pow(CURVE * y * y + 1, PRIME - 2, PRIME) % PRIME
    x = pow(square, (PRIME + 3) // 8, PRIME)
    if (x * x - square) % PRIME:
        x = x * ROOT_OF_MINUS_ONE % PRIME
    if y >= PRIME or (x * x - square) % PRIME or (x == 0 and sign):
        raise ValueError("no point")
    x = PRIME - x if x & 1 != sign else x
    return x, y, 1, x * y % PRIME


BASE = point_of((4 * pow(5, PRIME - 2, PRIME) % PRIME).to_bytes(32, "little"))


def is_signed(public: bytes, message: bytes, signature: bytes) -> bool:
    """Whether a signature is that of a message."""
    try:
        key, commitment = point_of(public), point_of(signature[:32])
    except (ValueError, IndexError):
        return False
    number = int.from_bytes(signature[32:], "little")
    asked = int.from_bytes(hashlib.sha512(signature[:32] + public + message).digest(), "little") % ORDER
    left, right = times(number, BASE), added(commitment, times(asked, key))
    same = (
        (left[0] * right[2] - right[0] * left[2]) % PRIME
        == 0
        == (left[1] * right[2] - right[1] * left[2]) % PRIME
    )
    return len(signature) == 64 and number < ORDER and same


def opened(note: str, key: str) -> tuple[int, bytes]:
    """The size and the hash of a signed root."""
    body, _, signatures = note.replace("\r\n", "\n").partition("\n\n")
    try:
        origin, size, digest = body.split("\n")
        name, key_id, text = key.split("+", 2)
        kind_and_key = base64.b64decode(text, validate=True)
        for line in signatures.splitlines():
            dash, signer, told = line.split(" ")
            raw = base64.b64decode(told, validate=True)
            ours = (dash, signer, raw[:4].hex(), kind_and_key[:1]) == ("\u2014", name, key_id, b"\1")
            if ours and name == origin and is_signed(kind_and_key[1:], f"{body}\n".encode(), raw[4:]):
                return int(size), base64.b64decode(digest, validate=True)
    except ValueError:
        pass
    raise Failed("the root is not signed with this key")


def root_by(entry: str, leaf: int, size: int, proof: list[str]) -> bytes | None:
    """The root that a proof leads to from a leaf; None if it is no proof for that place."""
    found, place, last = hashlib.sha256(b"\0" + entry.encode()).digest(), leaf, size - 1
    for one in map(bytes.fromhex, proof):
        if last == 0:
            return None
        if place & 1 or place == last:
            found = hashlib.sha256(b"\1" + one + found).digest()
            while place and not place & 1:
                place, last = place >> 1, last >> 1
        else:
            found = hashlib.sha256(b"\1" + found + one).digest()
        place, last = place >> 1, last >> 1
    return found if last == 0 and 0 <= leaf < size else None


def content(path: str) -> str:
    """The text of a file in UTF-8, or in the UTF-16 that PowerShell's `>` writes."""
    try:
        with open(path, "rb") as file:
            read = file.read()
        return read.decode("utf-16" if read[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig")
    except (OSError, ValueError) as error:
        raise Unreadable(f"{path}: {getattr(error, 'strerror', None) or 'no text'}") from None


def document(path: str) -> Any:
    """The JSON in a file."""
    try:
        return json.loads(content(path))
    except ValueError:
        raise Unreadable(f"{path}: no JSON") from None


def main(args: argparse.Namespace) -> Iterator[str]:
    """Check what is asked; the lines that say what was found."""
    proof = document(args.proof)
    try:
        task, receipts = proof["task_id"], proof["receipts"]
        key = proof["public_key"] if args.key is None else args.key
        note = proof["signed_root"] if args.root is None else content(args.root)
        words = [
            (f"{task} {one['fencing_token']} {one['state']} {one['at']} {one['sha256'] or '-'}", one)
            for one in receipts
        ]
    except (KeyError, TypeError):
        raise Unreadable(f"{args.proof}: not what `tessera retention proof TASK --json` prints") from None
    size, root = opened(note, key)
    if size != proof["size"]:
        raise Failed(f"the root is of {size} leaves, the proof for {proof['size']}: make it with that --root")
    for entry, one in words:
        try:
            found = root_by(entry, one["leaf"], size, one["proof"])
        except (ValueError, TypeError):
            found = None
        if found != root:
            raise Failed(f"leaf {one['leaf']}: its proof does not lead to the root")
        yield f"leaf {one['leaf']} of {size}: {entry}"
    if args.result is not None:
        yield kept(document(args.result), task, {one["sha256"] for one in receipts})
    yield f"signed by {key}"


def kept(result: Any, task: str, receipts: set[str | None]) -> str:
    """The line about results that somebody kept: the receipt of each, computed anew, must be here."""
    result = result.get("results", result) if isinstance(result, dict) else result
    results = result if isinstance(result, list) else [result]
    for one in results:
        try:
            told = {name: one[name] for name in ("task_id", "fencing_token", "ok", "output", "error")}
        except (KeyError, TypeError):
            raise Unreadable("--result: not what `tessera tasks results TASK --json` prints") from None
        found = hashlib.sha256(canonical(told).encode()).hexdigest()
        if told["task_id"] != task or found not in receipts:
            raise Failed(
                f"the result of {told['task_id']} under token {told['fencing_token']} has no receipt here"
            )
    return f"{len(results)} results are those that their receipts were given for"


def canonical(value: Any) -> str:
    """The one text of a JSON value (RFC 8785): that of JavaScript, with its keys in order."""
    if isinstance(value, dict):
        keys = sorted(value, key=lambda key: key.encode("utf-16-be"))
        return "{" + ",".join(f"{canonical(key)}:{canonical(value[key])}" for key in keys) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(canonical, value)) + "]"
    return number(value) if isinstance(value, float) else json.dumps(value, ensure_ascii=False)


def number(value: float) -> str:
    """JavaScript's text of a number: the shortest digits that read back as it."""
    sign, digits, exponent = Decimal(repr(value)).normalize().as_tuple()
    text, minus = "".join(map(str, digits)), "-" if sign and value else ""
    point = len(text) + int(exponent)  # how many digits stand before the decimal point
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
        for said_line in main(parser.parse_args()):
            sys.stdout.write(said_line + "\n")
    except Unreadable as nothing:
        sys.stderr.write(f"error: {nothing}\n")
        sys.exit(2)
    except Failed as failure:
        sys.stdout.write(f"FAILED {failure}\n")
        sys.exit(1)
