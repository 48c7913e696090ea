"""Work out which files a common shell command, such as `cat` or `rm`, reads or changes.

Only the commands and options listed in this module are recognized.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

_GIT_OPTIONS: Final = (
    r"-[bpsuw]+|-[nU]?\d*|--(?:abbrev-ref|all|branch|cached|check|decorate|graph|name-only|name-status"
    r"|no-color|numstat|oneline|porcelain|short|show-toplevel|staged|stat)?"
)
# The options of each command. Options that name a file, follow links or run a program are left out.
_READERS: Final = {
    "cat": r"-[Abns]+",
    "cut": r"-[bcdf].*",
    "diff": r"-[quw]+",
    "find": r"-(?:i?name|type|path|maxdepth|mindepth|not|o|print|prune)",
    "git diff": _GIT_OPTIONS,
    "git log": _GIT_OPTIONS,
    "git ls-files": _GIT_OPTIONS,
    "git rev-parse": _GIT_OPTIONS,
    "git show": _GIT_OPTIONS,
    "git status": _GIT_OPTIONS,
    "grep": r"-[EFHILPachilnoqrsvwx]*(?:[ABCm]?\d*)|--(?:color|exclude|exclude-dir|include)=.*",
    "head": r"-[cn]?\d*",
    "ls": r"-[1AFRSadhlrt]+",
    "nl": r"-ba",
    "rg": r"-[FHNScilnoqsvw]*(?:[ABCgmt]?\d*)|--(?:glob|type)(?:=.*)?",
    "sort": r"-[Vfhnru]+|-[kt].*",
    "tail": r"-(?:[cn]\+?)?\d*",
    "wc": r"-[clmw]+",
}
_WRITERS: Final = {"mkdir": r"-p", "rm": r"-[fr]+", "tee": r"-a", "touch": r"-c", "uniq": r"-[cdiu]+"}
_WITHOUT_FILES: Final = frozenset(("echo", "pwd", "sleep", "tr", "true", "which"))
# One `p`, `d` or `s` command. Others, and the flags `e` and `w`, can run a program or open a file.
_SED_SCRIPT: Final = re.compile(
    r"(?:\d+(?:,(?:\d+|\$))?|\$)?(?:[pd]|s(?P<mark>[/|#])(?:(?:\\.|(?!(?P=mark))[^\\\n])*(?P=mark)){2}[gIp\d]*)"
)


class Files(Struct, frozen=True):
    """A shell command's file arguments, and whether the command writes to those files."""

    paths: Sequence[str]
    writes: bool = False


def files_of_command(words: Sequence[str]) -> Files | None:
    """Return the files that the command `words` reads or changes.

    Return None if the command or one of its options is not recognized, because it could then do anything.
    """
    length = 2 if words[0] == "git" else 1
    name = " ".join(words[:length])
    arguments = words[length:]
    options = [word for word in arguments if word.startswith("-")]
    operands = [word for word in arguments if not word.startswith("-")]
    if name in _WITHOUT_FILES:
        return Files(())
    if name == "sed":
        is_known = operands and _SED_SCRIPT.fullmatch(operands[0]) and {*options} <= {"-E", "-i", "-n", "-r"}
        return Files(operands[1:], writes="-i" in options) if is_known else None
    known = _READERS.get(name) or _WRITERS.get(name)
    if known is None or not all(re.fullmatch(known, option) for option in options):
        return None
    if name in ("grep", "rg") and not {"-", "--"} & {*options}:
        del operands[:1]  # the pattern
    return Files(operands, writes=name in _WRITERS)
