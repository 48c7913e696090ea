"""Adapt the user's git config for use in a sandbox and in Tessera's own git commands."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

Setting = tuple[str, str]  # a key as `git config --list` prints it, and its value

URL_SECRETS: Final = re.compile(r"(?<=://)[^/\s]*@|(?<=\S)\?[\w-]+=[^\s'\"]*")  # user, password and query
GIT_CRYPT: Final = "git-crypt"  # its filters are named so, or `git-crypt-KEY`
GIT_CRYPT_LOCKED: Final = "tessera-git-crypt-locked"  # in the git directory of a worktree without the key
_HTTP_LOGIN: Final = re.compile(r"(https?://)[^/\s]*@", re.IGNORECASE)
_CREDENTIALS: Final = re.compile(r"credential\..*|http\.(.*\.)?(extraheader|cookiefile)")
_URL: Final = re.compile(r"(remote|submodule)\..*\.url|lfs\.url")
_SAFE_IN_SANDBOX: Final = re.compile(
    r"core\.(autocrlf|eol|safecrlf|whitespace|hookspath|commentchar|abbrev|quotepath)"
    r"|(filter|diff|merge|apply|rebase|pull|init|i18n|blame|grep)\..*|commit\.cleanup"
    r"|remote\..*\.(fetch|promisor|partialclonefilter)|submodule\.(.*\.)?(active|update|ignore)"
    r"|lfs\.fetch(include|exclude)"
)
_FILTER: Final = re.compile(r"filter\..*\.(clean|smudge|process)")
_MERGE_DRIVER: Final = re.compile(r"merge\..*\.driver")
_PROGRAM: Final = re.compile(r"gpg\.(.*\.)?program|core\.askpass")  # a path, which no shell interprets
_COMMAND: Final = re.compile(r"core\.sshcommand|gpg\.ssh\.defaultkeycommand")
_CREDENTIAL_HELPER: Final = re.compile(r"credential\.(.*\.)?helper")
_TRANSFER: Final = re.compile(r"remote\..*\.(upload|receive)pack|lfs\.(customtransfer|extension)\..*")
_WORD: Final = re.compile(r"""[^\s!;&|()<>=`"']+""")
_RELATIVE_WORD: Final = re.compile(r"""(?<![^\s!;&|(])(["']?)([\w.][\w./+-]*)\1(?![^\s;&|)])""")
# Git passes the three versions as files in the current directory. A driver may write there, so the
# checkout is not a suitable place either.
_MERGE_ELSEWHERE: Final = (
    'd=$(mktemp -d) && cp %O %A %B "$d" && (cd "$d" && export GIT_WORK_TREE={root} || exit 1; {command}\n);'
    ' code=$?; cp "$d"/%A %A; rm -rf "$d"; exit $code'
)
_GIT_CRYPT_SETTING: Final = re.compile(rf"(filter|diff)\.{GIT_CRYPT}.*")
# A clean filter that passes an encrypted file through, and runs a command on any other, which is in $f.
_UNLESS_ENCRYPTED: Final = (
    'f=$(mktemp) && cat > "$f" || exit 1; if [ "$(head -c 10 "$f" | tr "\\0" .)" = .GITCRYPT. ];'
    ' then cat "$f"; else ({command}\n) < "$f"; fi; code=$?; rm -f "$f"; exit $code'
)
# Without the key, the only other file that git may add is one that was committed unencrypted.
_UNCHANGED_OR_FAIL: Final = (
    '[ "$(git hash-object --no-filters "$f")" = "$(git rev-parse -q --verify :%f)" ] && exec cat;'
    " echo %f must be encrypted with git-crypt, and agents do not have its key >&2; exit 1"
)


def for_sandbox(settings: Iterable[Setting], *, has_git_crypt_key: bool) -> Iterator[Setting]:
    """Yield the user's git settings that are safe inside a sandbox.

    These are mainly the settings that affect a commit's content. Credentials are removed, and signing is
    turned off.
    """
    for key, value in settings:
        if _URL.fullmatch(key):
            yield key, URL_SECRETS.sub("", value)
        elif _GIT_CRYPT_SETTING.fullmatch(key) and not has_git_crypt_key:
            yield from _git_crypt_without_key(key)
        elif _SAFE_IN_SANDBOX.fullmatch(key):
            yield key, value
    yield from (("commit.gpgSign", "false"), ("tag.gpgSign", "false"))


def _git_crypt_without_key(key: str) -> Iterator[Setting]:
    """Replace git-crypt's filter with one that leaves encrypted files as they are, and refuses others."""
    if key.endswith(".clean"):
        driver = key.removesuffix(".clean")
        yield key, _UNLESS_ENCRYPTED.format(command=_UNCHANGED_OR_FAIL)
        yield f"{driver}.smudge", "cat"
        yield f"{driver}.required", "true"


def _git_crypt_for_any_worktree(key: str, command: str) -> str:
    """Adapt git-crypt's filter to worktrees in which its files stay encrypted."""
    if key.endswith(".clean"):
        return _UNLESS_ENCRYPTED.format(command=command)
    return f'[ -e "$GIT_DIR/{GIT_CRYPT_LOCKED}" ] && exec cat; {command}'


def without_credentials(settings: Iterable[Setting]) -> Iterator[Setting]:
    """Yield `settings` without credential helpers, extra HTTP headers, cookies and logins in URLs."""
    for key, value in settings:
        if not _CREDENTIALS.fullmatch(key):
            yield _HTTP_LOGIN.sub(r"\1", key), _HTTP_LOGIN.sub(r"\1", value)


def for_tessera(settings: Sequence[Setting], root: Path, lfs_directory: Path) -> Iterator[Setting]:
    """Yield git config overrides so that Tessera's git commands never run an agent's scripts.

    Git normally starts the user's filters, merge drivers, signers and credential helpers in the worktree,
    where a relative path could name an agent's script. The overrides resolve such paths against the user's
    checkout at `root`. Git LFS is run in `lfs_directory`, so that it reads the `.lfsconfig` there.
    """
    effective = dict(settings)
    for key, value in effective.items():
        if not value:
            continue
        if _FILTER.fullmatch(key):
            place = _quoted_path(lfs_directory if key.startswith("filter.lfs.") else root)
            place = place if key.endswith(".process") else place.replace("%", "%%")
            command = _git_crypt_for_any_worktree(key, value) if _GIT_CRYPT_SETTING.fullmatch(key) else value
            yield key, f"cd {place} && export GIT_WORK_TREE={place} || exit 1; {command}"
        elif _MERGE_DRIVER.fullmatch(key):
            yield key, _MERGE_ELSEWHERE.format(root=_quoted_path(root), command=_anchored(value, root))
        elif _PROGRAM.fullmatch(key) and "/" in value and not value.startswith("~"):
            yield key, str(root / value)
        elif _COMMAND.fullmatch(key):
            yield key, _anchored(value, root)
        elif key == "user.signingkey" and os.path.isfile(root / value):
            yield key, str(root / value)
    helpers = [(key, value) for key, value in settings if _CREDENTIAL_HELPER.fullmatch(key)]
    anchored = [(key, _anchored(value, root) if value.startswith("!") else value) for key, value in helpers]
    if anchored != helpers:
        yield from (("credential.helper", ""), *anchored)  # an empty value clears the list
    if "submodule.active" in effective:  # it would also activate a submodule that an agent has added
        yield "submodule.active", ":(exclude)*"
        for key in effective:
            if key.startswith("submodule.") and key.endswith(".url"):
                active = key.removesuffix("url") + "active"
                yield active, effective.get(active, "true")


def words_of_command(key: str, value: str) -> list[str]:
    """Return the possible file paths in a git setting that holds a command, such as a filter.

    Return an empty list if the setting `key` does not hold a command.
    """
    kinds = (_FILTER, _MERGE_DRIVER, _PROGRAM, _COMMAND, _CREDENTIAL_HELPER, _TRANSFER)
    words = words_of(value) if any(kind.fullmatch(key) for kind in kinds) else []
    # `$PWD/script` and `$(git rev-parse --show-toplevel)/script` start at the checkout.
    return [*words, *(word.partition("/")[2] for word in words if word.startswith(("$", "/")))]


def words_of(command: str) -> list[str]:
    """Return a shell command, followed by the parts of it that may be file paths."""
    words = [command, *_WORD.findall(command)]
    with suppress(ValueError):
        words += shlex.split(command.removeprefix("!"))
    return words


def formatted(settings: Iterable[Setting]) -> bytes:
    """Return settings as the content of a git config file."""
    entries = []
    for key, value in settings:
        section, _, rest = key.partition(".")
        subsection, _, name = rest.rpartition(".")
        header = f"{section} {quoted(subsection)}" if subsection else section
        entries.append(f"[{header}]\n\t{name} = {quoted(value)}\n")
    return os.fsencode("".join(entries))


def quoted(text: str) -> str:
    """Quote a string for a git config file."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n") + '"'


def _anchored(command: str, root: Path) -> str:
    """Rewrite the relative file paths in the shell `command` as absolute paths under `root`."""

    def anchor(match: re.Match[str]) -> str:
        word = match[2]
        is_path = os.path.isfile(root / word) and ("/" in word or "." in word)
        return _quoted_path(root / word) if is_path or word.startswith("./") else match[0]

    return _RELATIVE_WORD.sub(anchor, command)


def _quoted_path(path: Path) -> str:
    return shlex.quote(str(path))
