"""The signed provenance record of a merge: an in-toto statement in a DSSE envelope.

The field names are part of a public format and must not change.

A signature's `keyid` is the public key itself. A valid signature therefore shows only who signed, and the
caller must decide whether it trusts that key.

The private key is in Tessera's state directory, which no sandbox can read.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Literal

import msgspec
from msgspec import Struct, field

from tessera.core.errors import InvalidRequest
from tessera.core.system.disk_writes import atomic_write, write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.text.text_decoding import decoded_with_replacements
from tessera.repository.git.clone import content_of
from tessera.repository.git.command import Git
from tessera.repository.git.state_directory import signing_directory
from tessera.retention.merkle import new_secret

TYPE: Final = "https://in-toto.io/Statement/v1"
PREDICATE_TYPE: Final = "urn:tessera:landing:v1"
# "tick": the commit only ticks the task's box in a plan. "found": the commit already contained the work.
Method = Literal["merge-queue", "pull-request", "tick", "found"]
PAYLOAD_TYPE: Final = "application/vnd.in-toto+json"
PUBLIC_KEY: Final = re.compile(r"ed25519:([0-9a-f]{64})")
SETTING: Final = "tessera.trustedKey"  # in git's config, which a clone does not copy
_PRIVATE: Final = "private-key"
_PUBLIC: Final = "public-keys"  # of the current key and of all earlier ones


class _Part(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A JSON object whose keys are in camel case, as in-toto recommends."""


class Subject(_Part, frozen=True):
    """The commit or tree that a statement is about. `digest` is, for example, `{"gitCommit": id}`."""

    name: str
    digest: dict[str, str]


class Task(_Part, frozen=True):
    """The id, queue and title of the task that a merge completed."""

    id: str
    queue: str
    title: str


class Receipt(_Part, frozen=True):
    """Identifies the result with which the work was delivered, by task id, hash and time of submission.

    After a retry, or a repair in a workflow, `task_id` is the later task, not the user's original one.
    """

    task_id: str
    fencing_token: int
    sha256: str
    submitted_at: str


class Run(_Part, frozen=True):
    """A run of the check command or of a CI job."""

    name: str  # the check's command, or the job's name
    result: str
    commit: str  # on which it ran; not necessarily the subject
    tree: str | None = None


class Approval(_Part, frozen=True):
    """A reviewer's approval. It applies only to `commit`."""

    by: str
    via: Literal["tessera", "forge"]
    commit: str | None = None
    comment: str = ""  # a person's


class Predicate(_Part, frozen=True):
    """The facts that a provenance statement records about a merge. Empty fields are omitted."""

    method: Method
    into: str
    recorded_at: str
    task: Task
    commits: tuple[str, ...] = ()  # the other commits that the landing added to the target
    source: str | None = None  # the commit that the agent submitted
    receipt: Receipt | None = None
    agent: str | None = None
    model: str | None = None
    continued_by: tuple[str, ...] = ()  # the other agents that built on the author's work
    repaired_by: tuple[str, ...] = ()  # the other agents to which the work was sent back
    contributors: tuple[str, ...] = ()  # the people who committed to the pull request
    check: Run | None = None
    ci: tuple[Run, ...] = ()
    pull_request: str | None = None
    approvals: tuple[Approval, ...] = ()
    left_out: str | None = None  # the agent's last commit, if the pull request was merged without it


class Statement(_Part, frozen=True):
    """An in-toto Statement v1."""

    type: str = field(name="_type")
    subject: tuple[Subject, ...]
    predicate_type: str
    predicate: Predicate


def about(commit: str, tree: str, predicate: Predicate) -> Statement:
    """Build an in-toto statement that attaches `predicate` to a merged commit and its tree."""
    subject = (Subject("commit", {"gitCommit": commit}), Subject("tree", {"gitTree": tree}))
    return Statement(TYPE, subject, PREDICATE_TYPE, predicate)


class _Signature(msgspec.Struct, frozen=True):
    keyid: str
    sig: bytes


class _Envelope(msgspec.Struct, frozen=True, rename="camel"):
    payload: bytes
    payload_type: str
    signatures: tuple[_Signature]


def public_key(secret: bytes) -> str:
    """Return the public key of a 32-byte private key, as text."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    return f"ed25519:{Ed25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw().hex()}"


def pem(key: str) -> str:
    """Convert a public key from the text that `public_key` returns to PEM."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    public = Ed25519PublicKey.from_public_bytes(bytes.fromhex(key.partition(":")[2]))
    return public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


def sign(payload: bytes, secret: bytes) -> bytes:
    """Sign the in-toto statement `payload`, and return the DSSE envelope as one line of JSON."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    signature = Ed25519PrivateKey.from_private_bytes(secret).sign(_signed_bytes(payload))
    return _encode(payload, _Signature(public_key(secret), signature))


def open_envelope(content: bytes) -> tuple[bytes, str]:
    """Verify a DSSE envelope's signature, and return its payload and the signer's public key.

    Raise `ValueError` if the envelope is invalid or differs in any byte from what `sign` produced. Even
    reformatted JSON is rejected.
    """
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    envelope = _decode(content)
    (signature,) = envelope.signatures
    key = PUBLIC_KEY.fullmatch(signature.keyid)
    # The signature covers only the payload, so compare bytes to detect changes to the rest of the envelope.
    if key is None or content != _encode(envelope.payload, signature):
        raise ValueError("the signed envelope was changed after signing")
    try:
        verifier = Ed25519PublicKey.from_public_bytes(bytes.fromhex(key[1]))
        verifier.verify(signature.sig, _signed_bytes(envelope.payload))
    except InvalidSignature:
        raise ValueError("the signature does not match the signed content") from None
    return envelope.payload, signature.keyid


def without_key_id(content: bytes) -> bytes:
    """Return a copy of an envelope with an empty `keyid`, which the signature does not cover.

    Verifiers that are built on go-securesystemslib skip a signature whose `keyid` is neither empty nor their
    own name for the key. The original must keep its `keyid`, because every release of Tessera requires it.
    """
    envelope = _decode(content)
    return _encode(envelope.payload, _Signature("", envelope.signatures[0].sig))


def unverified_payload(content: bytes) -> bytes:
    """Return an envelope's payload without checking its signature. Raise `ValueError` if there is none."""
    return _decode(content).payload


def _decode(content: bytes) -> _Envelope:
    try:
        return msgspec.json.decode(content, type=_Envelope)
    except (ValueError, msgspec.DecodeError, RecursionError):
        raise ValueError("the file is not a DSSE envelope with one signature") from None


def _encode(payload: bytes, signature: _Signature) -> bytes:
    return msgspec.json.encode(_Envelope(payload, PAYLOAD_TYPE, (signature,))) + b"\n"


def _signed_bytes(payload: bytes) -> bytes:
    """Return the bytes that are signed for `payload` (DSSE's "pre-authentication encoding")."""
    return b"DSSEv1 %d %b %d %b" % (len(PAYLOAD_TYPE), PAYLOAD_TYPE.encode(), len(payload), payload)


def private_key(*, rotate: bool = False) -> bytes:
    """Return this machine's private signing key. Create a new key if none exists or `rotate` is set.

    Raise `InvalidRequest` if the key is damaged or cannot be read or written.
    """
    private = signing_directory() / _PRIVATE
    public = signing_directory() / _PUBLIC
    try:
        signing_directory().mkdir(mode=0o700, parents=True, exist_ok=True)
        with locked(signing_directory() / "lock", mode=0o600):
            if rotate or not private.exists():
                with atomic_write(private) as file:
                    os.fchmod(file.fileno(), 0o600)
                    file.write(f"{new_secret().hex()}\n".encode())
            value = bytes.fromhex(private.read_text())
            key = public_key(value).encode()
            known = content_of(public).splitlines()
            if key not in known:
                write_atomically(public, b"\n".join([*known, key, b""]))
    except OSError as error:
        raise InvalidRequest(
            f"cannot use the signing key in {signing_directory()}: {error.strerror}"
        ) from None
    except ValueError:
        raise InvalidRequest(f"{private} is damaged. To replace it: tessera signing-key --rotate") from None
    return value


def trusted_keys(git: Git, given: Sequence[str]) -> dict[str, str]:
    """Map each trusted public key to the reason why it is trusted.

    `given` holds the values of `--trust`: public keys, or files with one key per line. If it is not empty,
    only those keys are trusted. Raise `InvalidRequest` if a value is invalid.
    """
    if given:
        return {key: why for entry in given for key, why in _given(git, entry).items()}
    pinned = git.fields("config", "-z", "--show-scope", "--get-all", SETTING, exit_codes=(0, 1))
    own_keys = _first_words(content_of(signing_directory() / _PUBLIC).decode(errors="replace"))
    return {
        key: f"pinned in the {scope} git config"
        for scope, value in zip(pinned[::2], pinned[1::2], strict=True)
        for key in _first_words(value)
    } | dict.fromkeys(own_keys, "this machine's key")


def _given(git: Git, entry: str) -> dict[str, str]:
    """Map the keys in one value of `--trust`, a key or a file of keys, to why they are trusted."""
    if PUBLIC_KEY.fullmatch(entry):
        return {entry: "given with --trust"}
    try:
        keys = _first_words(decoded_with_replacements(Path(entry).read_bytes()))
    except OSError:
        keys = []
    if not keys or not all(map(PUBLIC_KEY.fullmatch, keys)):
        raise InvalidRequest(
            "--trust needs a public key, or a file with one key per line."
            " To print a machine's public key, run `tessera signing-key` there"
        )
    root = git.text("rev-parse", "--show-toplevel", exit_codes=(0, 128))
    file = Path(entry).absolute()
    is_inside = root and any(path.resolve().is_relative_to(root) for path in (file, file.parent))
    caveat = ", which is in this repository, so anyone who can push can change it" if is_inside else ""
    return dict.fromkeys(keys, f"listed in {entry}{caveat}")


def _first_words(text: str) -> list[str]:
    """Return the first word of each line of `text`, skipping blank lines and `#` comments."""
    return [words[0] for words in map(str.split, text.splitlines()) if words and not words[0].startswith("#")]
