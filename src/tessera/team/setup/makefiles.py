"""Detect a Makefile's target that runs the tests, whatever the project's language is."""

from __future__ import annotations

import re

from tessera.repository.languages.toolchain import MAKEFILES, Directory, Toolchain


def detect(directory: Directory, target: str) -> Toolchain | None:
    """Return a toolchain whose check is `make TARGET`, or None if no Makefile has that target."""
    manifest = directory.first(*MAKEFILES)
    text = directory.text(manifest).replace("\\\n", " ") if manifest else ""
    if manifest is None or not _rule(text, target):
        return None
    targets = [target]
    recipes: list[str] = []
    for name in targets:  # the list grows with the prerequisites
        if rule := _rule(text, name):
            targets += [
                prerequisite
                for prerequisite in rule["needs"].partition("#")[0].split()
                if prerequisite not in targets
            ]
            recipes += filter(None, rule["recipe"].splitlines())
    return Toolchain("Make", "make", manifest, check=(f"make {target}",), script="\n".join(recipes))


def _rule(makefile: str, target: str) -> re.Match[str] | None:
    names = rf"^([^\s:=#]+ +)*{re.escape(target)}( +[^\s:=#]+)* *:(?!:*=)"
    return re.search(rf"{names}(?P<needs>.*)(?P<recipe>(\n+\t.*)*)", makefile, re.MULTILINE)
