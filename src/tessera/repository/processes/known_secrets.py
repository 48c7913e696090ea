"""Collect secrets from environment variables, `.env` files and login files, to redact transcripts."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.agent_programs import PROGRAMS, opencode
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.core.secret_names import is_existing_path, secrets_in_variables
from tessera.repository.forges import tokens
from tessera.repository.processes import environment, program_settings
from tessera.repository.worker_spec import WorkerSpec

FILE_BYTES_MAX: Final = 1 << 20
ENV_VALUE_CHARS_MIN: Final = 8  # for a value in a `.env` file whose name does not suggest a secret
_OAUTH_NAMES: Final = ("access", "refresh")
# A number, a local address or a relative path
_ORDINARY: Final = re.compile(r"[\d.:]{1,21}|(\w+://)?(localhost|127\.0\.0\.1)(:\d+)?[\w/]{0,20}|\.\.?/.*")
_WORD: Final = re.compile(r"[a-z]{1,15}|([A-Z][a-z]{2,14}){1,3}|[A-Z]{1,5}|\d{1,8}|[a-z\d]{1,3}")
_BETWEEN_WORDS: Final = re.compile(r"[-_.,:/@]+")
_ENV_FILE: Final = re.compile(r"\.env(rc|\..+)?|.+\.env|\.dev\.vars")
_SAMPLE_FILE: Final = re.compile(r"example|sample|template|\.dist|defaults")
_ASSIGNMENT: Final = re.compile(
    r"""^[ \t]*(?:export[ \t]+)?([\w.-]+)[ \t]*=[ \t]*(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|(.*))""", re.MULTILINE
)


def of_worker(
    spec: WorkerSpec, runtime: Runtime, store_env: Mapping[str, str] | None = None
) -> Iterator[str]:
    """Yield the secret values that a worker's commands could see, so that they can be redacted.

    Call this again for each task, because agent programs refresh their login tokens.
    """
    env = {**os.environ, **(store_env or {})}
    yield from secrets_in_variables(env)
    env |= {name: environment.expand(value, env) for name, value in spec.workspace.env.items()}
    yield from secrets_in_variables(env)
    if spec.forge is not None:
        yield from (env[name] for name in tokens.variables(spec.forge) if name in env)
        if spec.forge.token_command:
            with suppress(InvalidRequest):  # the next request to the forge reports it
                yield from tuple(tokens.find(spec.forge, os.environ, runtime).recent)
    for program in PROGRAMS.values():
        yield from _in_settings(program_settings.read(program, env))
        yield from in_env_files(program.config_directory(env), [".env"])
        for directory in program.directories:
            for name in directory.logins:
                yield from _in_settings(program_settings.read_file(directory.path(env) / name))
    if _may_run_opencode(spec):  # reading the logins of version 2 starts a process
        for login in opencode.stored_logins(env).values():
            yield from filter(None, [login.get("key")])
    with suppress(OSError):
        yield from in_env_files(Path(spec.repository), os.listdir(spec.repository))


def is_env_file(path: str) -> bool:
    """Return True if `path` names a `.env` file that is not a sample, such as `.env.example`."""
    name = os.path.basename(path)
    return bool(_ENV_FILE.fullmatch(name)) and not _SAMPLE_FILE.search(name)


def in_env_files(root: Path, names: Iterable[str]) -> Iterator[str]:
    """Yield the possibly secret values in the `.env` files among `names`, which are relative to `root`.

    Other files, samples such as `.env.example`, and harmless values such as `us-east-1` are skipped.
    """
    for name in names:
        if not is_env_file(name) or not os.path.isfile(root / name):
            continue
        text = ""
        with suppress(OSError), (root / name).open(encoding="utf-8-sig", errors="replace") as file:
            text = file.read(FILE_BYTES_MAX)
        for variable, double, single, bare in _ASSIGNMENT.findall(text):
            value = double.replace("\\n", "\n").replace('\\"', '"') or single or bare.split(" #")[0].strip()
            yield from secrets_in_variables({variable: value})
            if len(value) >= ENV_VALUE_CHARS_MIN and not _is_ordinary(variable, value):
                yield value


def _may_run_opencode(spec: WorkerSpec) -> bool:
    blocks = list(filter(None, (spec.agents, spec.review.agent, *spec.reviewers.values())))
    commands = [block.runs for block in blocks] + [one.program for block in blocks for one in block.fallback]
    return any(opencode.OPENCODE.name in (command or "") for command in commands)


def _in_settings(settings: Mapping[str, object]) -> Iterator[str]:
    for name, value in settings.items():
        if isinstance(value, dict):
            yield from _in_settings(value)
        elif isinstance(value, str):
            yield from [value] if name in _OAUTH_NAMES else secrets_in_variables({name: value})


def _is_ordinary(name: str, value: str) -> bool:
    """Return True if a `.env` value looks harmless, such as `us-east-1`, and should not be redacted.

    Redacting common words would garble transcripts and commit messages.
    """
    if name.upper().endswith(("NAME", "TITLE")):  # elsewhere, words with spaces may be a passphrase
        value = value.replace(" ", "-")
    words = filter(None, _BETWEEN_WORDS.split(value))
    return all(map(_WORD.fullmatch, words)) or bool(_ORDINARY.fullmatch(value)) or is_existing_path(value)
