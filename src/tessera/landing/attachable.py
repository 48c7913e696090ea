"""Read the files that a sender attaches to a task, and find those that its text names but it lacks.

A *sender* works in a directory of a git checkout. Nothing is attached that may hold a secret.
"""

from __future__ import annotations

import codecs
import glob
import os
import re
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from tessera.agent_programs import PROGRAMS
from tessera.changes.attachments import File, file_with
from tessera.core import key_files
from tessera.core.errors import InvalidRequest
from tessera.core.redaction import Redactor
from tessera.core.secret_names import secrets_in_variables
from tessera.landing.gates.findings import Change
from tessera.landing.gates.inspection import find_secrets
from tessera.repository.git.checkout import Checkout
from tessera.repository.processes import known_secrets
from tessera.repository.sandbox.toolchains import CREDENTIALS

FILES_MAX: Final = 20
FILE_BYTES_MAX: Final = 10_000_000
TOTAL_BYTES_MAX: Final = 20_000_000
PATH_CHARS_MAX: Final = 1_000
MENTIONS_MAX: Final = 200  # of paths in one text that are looked up
NAME_WORDS_MAX: Final = 10  # of an unquoted path with spaces, such as a screenshot's
_SECRET_NAME: Final = re.compile(
    r"\.?(secrets?|credentials?)(\.(json|ya?ml|toml|ini|txt))?|\.htpasswd|.+\.(key|keystore|kdbx|ppk|tfstate)",
    re.IGNORECASE,
)
_PRIVATE: Final = (".git", ".tessera")  # they lie in a checkout, but are not the project's files
# Agents have their own of these.
_SYSTEM: Final = ("/bin/", "/dev/fd/", "/dev/std", "/lib/", "/lib64/", "/proc/", "/sbin/", "/sys/", "/usr/")
_MENTION: Final = re.compile(r"(?:file://|(?<![\w/.~]))(?=((?:~|\.\.)?/[^/\s\0][^\n\0]{0,999}))")
_WORD_END: Final = re.compile(r"""[.!?*]*(?:[\s`"')\]>,;:]|$)""")
_SMALLER: Final = "Attach a smaller part, such as the end of a log or a scaled image."


class Collected(NamedTuple):
    """The files for a task, and the real paths of those that are outside the checkout."""

    files: list[File]
    outside: list[str]


def collect(directory: Path, names: Iterable[str], from_root: Iterable[str] = ()) -> Collected:
    """Read the files that a sender in `directory` names. Raise `InvalidRequest` unless all can be attached.

    A relative name starts in `directory`, or else in the checkout's root, as those in `from_root` do.
    """
    root = Checkout(directory).root.resolve()
    named = [_path_of(name, directory.resolve(), root) for name in names]
    paths = list(dict.fromkeys([*named, *(root / name for name in from_root)]))
    if len(paths) > FILES_MAX:
        raise InvalidRequest(
            f"files: at most {FILES_MAX} can be attached", next="Attach only the needed ones."
        )
    if sum(map(_size_of, paths)) > TOTAL_BYTES_MAX:
        raise InvalidRequest(
            f"files: together, they are larger than {TOTAL_BYTES_MAX / 1e6:g} MB", next=_SMALLER
        )
    redactor = Redactor(secrets_in_variables(os.environ))
    redactor.add(known_secrets.in_env_files(root, os.listdir(root)))
    collected = Collected([], [])
    for path in paths:
        real = path.resolve()
        content = _content_of(real)
        if _may_hold_secret(path, content, redactor) or _has_secret_name(real):
            raise InvalidRequest(
                f"files: {path} may contain a secret, so it cannot be attached",
                next="Omit it, or attach a copy without the secret. Do not paste its content.",
            )
        name = path.relative_to(root) if _is_inside(path, root) else path
        collected.files.append(file_with(str(name), content, is_executable=os.access(real, os.X_OK)))
        if not _is_inside(real, root):
            collected.outside.append(str(real))
    return collected


def untracked_among(directory: Path, names: Iterable[str], *, ignored: bool = False) -> list[str]:
    """Return the new, or else the ignored, regular files among `names`.

    A name may be a glob. All are relative to the root of the checkout that contains `directory`.
    """
    checkout = Checkout(directory)
    root = checkout.root.resolve()
    paths = {root / match for name in names for match in (name, *glob.glob(name, root_dir=root))}
    regular = [path for path in paths if os.path.isfile(path) and path.resolve() == path]
    pathspecs = [f":(top,literal){path.relative_to(root)}" for path in regular if _is_inside(path, root)]
    if not pathspecs:
        return []
    options = ["--others", "--exclude-standard", "--full-name", "-z", *(["--ignored"] if ignored else [])]
    return checkout.git.fields("ls-files", *options, "--", *pathspecs)


def named_outside(directory: Path, text: str) -> list[str]:
    """Return the absolute paths of the existing files outside the checkout that `text` names."""
    root = Checkout(directory).root.resolve()
    found = {}
    for mention in _MENTION.findall(text)[:MENTIONS_MAX]:
        paths = (os.path.normpath(directory / os.path.expanduser(name)) for name in _readings(mention))
        path = next(filter(os.path.isfile, paths), None)
        if path and not path.startswith(_SYSTEM) and not Path(path).resolve().is_relative_to(root):
            found[path] = True
    return list(found)


def _readings(mention: str) -> Iterator[str]:
    """Yield the paths with which a piece of text may begin, shortest first."""
    for _, end in zip(range(NAME_WORDS_MAX), _WORD_END.finditer(mention), strict=False):
        yield mention[: end.start()].replace("\\ ", " ")


def _path_of(name: str, directory: Path, root: Path) -> Path:
    """Return a name as an absolute path. Links are kept, except those that lead to the checkout."""
    is_text = not any(character == "\0" or "\ud800" <= character <= "\udfff" for character in name)
    if not (is_text and 0 < len(name) <= PATH_CHARS_MAX):
        raise InvalidRequest(
            "files: an entry is not a path", next="List the files' paths, not their content."
        )
    expanded = os.path.expanduser(name)
    candidates = [Path(os.path.normpath(start / expanded)) for start in (directory, root)]
    path = next(filter(os.path.lexists, candidates), candidates[0])
    for parent in path.parents:
        with suppress(OSError):
            if parent.samefile(root):
                return root / path.relative_to(parent)
    return path


def _is_inside(path: Path, root: Path) -> bool:
    return path.is_relative_to(root) and {*_PRIVATE}.isdisjoint(path.relative_to(root).parts)


def _size_of(path: Path) -> int:
    """Return a file's size. Raise `InvalidRequest` unless it is a regular file that is small enough."""
    try:
        status = path.stat()
    except OSError as error:
        raise _unreadable(path, error) from None
    if stat.S_ISDIR(status.st_mode):
        raise InvalidRequest(f"files: {path} is a directory", next="List the files in it that are needed.")
    if not stat.S_ISREG(status.st_mode):
        raise InvalidRequest(
            f"files: {path} is not a regular file", next="Save its content in a file, and attach that."
        )
    if status.st_size > FILE_BYTES_MAX:
        raise _too_large(path)
    return status.st_size


def _content_of(path: Path) -> bytes:
    """Read a file, which may have grown or have been replaced since it was measured."""
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
            content = file.read(FILE_BYTES_MAX + 1) or b""
    except OSError as error:
        raise _unreadable(path, error) from None
    if len(content) > FILE_BYTES_MAX:
        raise _too_large(path)
    return content


def _may_hold_secret(path: Path, content: bytes, redactor: Redactor) -> bool:
    is_wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_wide else "utf-8", errors="replace")
    return _has_secret_name(path) or any(find_secrets([Change(str(path), "", text)], redactor))


def _has_secret_name(path: Path) -> bool:
    """Return True for a file in which keys or logins are usually kept."""
    directories = (directory for program in PROGRAMS.values() for directory in program.directories)
    logins = [directory.path(os.environ) / name for directory in directories for name in directory.logins]
    if path in (each.resolve() for each in (*logins, *map(Path, key_files.in_use()))):
        return True
    if any(f"/{name}/" in f"{path}/" for name in CREDENTIALS) or _SECRET_NAME.fullmatch(path.name):
        return True
    return any(find_secrets([Change(str(path), "", "any content")], Redactor()))


def _too_large(path: Path) -> InvalidRequest:
    return InvalidRequest(f"files: {path} is larger than {FILE_BYTES_MAX / 1e6:g} MB", next=_SMALLER)


def _unreadable(path: Path, error: OSError) -> InvalidRequest:
    return InvalidRequest(
        f"files: cannot read {path} ({error.strerror})",
        next="Give the path of an existing file. An image in the chat must be saved as a file first.",
    )
