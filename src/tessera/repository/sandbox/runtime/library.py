"""Find or install Anthropic's sandbox-runtime, and have it translate a policy into a command line.

Tessera runs that command line itself. The `srt` command cannot leave the network open, shares a writable
directory among all sandboxes, and exits with 0 if its command is terminated.
"""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final, Literal

from tessera.core.errors import InvalidRequest
from tessera.repository.processes import npm_packages
from tessera.repository.sandbox.policy import Mode

NAME: Final = "sandbox-runtime"
PACKAGE: Final = f"@anthropic-ai/{NAME}"
VERSION: Final = "0.0.78"  # exact, because the functions in `_LIBRARY_SCRIPT` are not a stable interface
INSTALL: Final = f"npm install -g {PACKAGE}@{VERSION}"
TIMEOUT_SECONDS: Final = 60.0
_PLACEHOLDER: Final = ["/bin/sh", "-c", "false"]
_LIBRARY_SCRIPT: Final = """
import { json } from "node:stream/consumers";
const [system, options] = await json(process.stdin);
const library = await import(`./dist/sandbox/${system.toLowerCase()}-sandbox-utils.js`);
console.log(await library[`wrapCommandWithSandbox${system}`](options));
"""


def find_library(say: Callable[[str], object]) -> Path:
    """Return the supported version's directory, installing it if necessary. Raise `OSError` on failure."""
    for directory in _global_installations():
        with suppress(OSError, ValueError, KeyError):
            manifest = json.loads((directory / "package.json").read_bytes())
            if (manifest["name"], manifest["version"]) == (PACKAGE, VERSION):
                return directory
    if (node := shutil.which("node")) is None:
        raise OSError("it needs Node 20.11 or later, with npm (https://nodejs.org)")
    try:
        return npm_packages.install(PACKAGE, VERSION, say, node) / PACKAGE
    except InvalidRequest as error:
        raise OSError(f"{error.detail.rstrip()}. To install it yourself, run `{INSTALL}`") from None


def _global_installations() -> Iterator[Path]:
    if program := shutil.which("srt"):
        yield Path(program).resolve().parent.parent
        with suppress(OSError):  # the program may be a version manager's shim
            yield Path(_output(Path("/"), "", "npm", "root", "--global").strip(), PACKAGE)


def command_prefix(
    package: Path, system: Literal["Linux", "MacOS"], grants: Mapping[Path, Mode], **options: object
) -> list[str]:
    """Return the words to put before a command so that it can use only the paths in `grants`.

    `options` are passed to the library in `package`. Raise `OSError` if it cannot express the rules.
    """
    for path in map(str, grants):
        if any(each in "*?[]" or each < " " for each in path):
            raise OSError(
                f"{NAME} cannot grant access to exactly {path!r}, which contains *, ?, a bracket or a control"
                " character: rename it, or remove its directory from `read` and `write` under [sandbox]"
            )
    writable = [path for path, mode in grants.items() if mode is Mode.WRITE]
    options |= {
        "binShell": _PLACEHOLDER[0],
        "command": _PLACEHOLDER[-1],
        "readConfig": {"denyOnly": ["/"], "allowWithinDeny": list(grants)},
        "writeConfig": {"allowOnly": writable, "denyWithinAllow": []},
    }
    request = json.dumps([system, options], default=str)
    words = shlex.split(_output(package, request, "node", "--input-type=module", "--eval", _LIBRARY_SCRIPT))
    if words[-len(_PLACEHOLDER) :] != _PLACEHOLDER:
        raise OSError(f"{NAME} returned an unexpected command: reinstall it with `{INSTALL}`")
    return words[: -len(_PLACEHOLDER)]


@lru_cache(maxsize=32)  # most commands of a worktree have the same policy
def _output(directory: Path, stdin: str, *argv: str) -> str:
    try:
        return subprocess.check_output(  # noqa: S603
            argv, input=stdin, cwd=directory, stderr=subprocess.PIPE, text=True, timeout=TIMEOUT_SECONDS
        )
    except (OSError, subprocess.SubprocessError) as error:
        cause = getattr(error, "stderr", None) or error
        raise OSError(f"could not run {NAME}, which needs Node 20.11 or later: {cause}") from None
