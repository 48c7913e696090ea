"""JavaScript and TypeScript, with npm, pnpm, Yarn or Bun, and Jest, Vitest, Mocha or node:test."""

from __future__ import annotations

import json
import shutil
from typing import Final

from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.javascript import ci, projects
from tessera.repository.languages.language import Hosts, Language, Observed, Observer, observer_file
from tessera.repository.languages.syntax import BLOCK, RETURNS, SLASHES, STRING, WHOLE, Syntax
from tessera.repository.runners.wrappers import Addition

_TASK_RUNNERS: Final = {"NX_SKIP_NX_CACHE": "true", "TURBO_FORCE": "true"}
_PNPM_FILES: Final = frozenset({"pnpm-lock.yaml", "pnpm-workspace.yaml"})
# pnpm 11 changed the prefix. npm warns about both, so they are set only where pnpm is used.
_PNPM_SIDE_EFFECTS: Final = ("npm_config_side_effects_cache", "pnpm_config_side_effects_cache")
_TARBALL_CACHES: Final = ("npm_config_cache", "YARN_CACHE_FOLDER")
_HOSTS: Final = Hosts(
    registries={
        "package.json": ("registry.npmjs.org", "registry.yarnpkg.com", "repo.yarnpkg.com", "nodejs.org")
    },
    downloads={
        "package-lock.json npm-shrinkwrap.json": r'"resolved":\s*"[^"]*',
        "yarn.lock": r"(?m)^\s+resol(?:ved|ution:) .*",
        "pnpm-lock.yaml": r"\b(?:tarball|repo): \S+",
        "bun.lock": r"(?m)^[^#\n]+",
    },
    tables={"package.json": ("dependencies", "devDependencies", "optionalDependencies", "resolutions")},
)
_SYNTAX: Final = Syntax(
    files=r"((^|/)(tests?|specs?|__tests__)/.*|(^|[/._-])(test|spec|cy))\.[cm]?[jt]sx?$",
    comments=SLASHES,
    test=rf"(?<![\w.])[xf]?(?:it|test|specify)(?:\.\w+(?:\([^;]{{0,2000}}?\)(?=\())?)*"
    rf"\(\s*({STRING}|`.*?`)",
    skip=r"\bx(?:it|test|specify)\b|\b(?:it|test|specify|this|t|ctx|context|concurrent)"
    r"\.(?:skip|skipIf|runIf|todo|failing|fails|fixme)\b|\A.*\b(?:skip|todo): *(?!false)\S"
    rf"|{RETURNS}",
    skip_all=r"\bx(?:describe|context)\b|\b(?:describe|context|suite)\.(?:skip|todo)\w*\("
    r"|^process\.exit\(0?\)",
)


def _isolate(run: CheckRun) -> dict[str, str]:
    variables = dict(_TASK_RUNNERS)
    if "pnpm" in run.commands or run.names & _PNPM_FILES:  # it caches what install scripts generate
        variables |= dict.fromkeys(_PNPM_SIDE_EFFECTS, "false")
    # The cache would supply a local archive by its entry in the lock file.
    if run.containing(r'"(file:)?[^":* ]*\.(tgz|tar|tar\.gz)"', "package.json"):
        variables |= {name: str(run.scratch / name.lower()) for name in _TARBALL_CACHES}
    return variables


def _observe(command: Observed) -> Observer:
    files = {name: observer_file(name) for name in ("node.cjs", "vitest.mjs")}
    if shutil.which("node", path=command.env.get("PATH")):
        files["bin/node"] = observer_file("node.sh")
    preload = json.dumps(str(command.directory / "node.cjs"), ensure_ascii=False)
    return Observer(files, [Addition("NODE_OPTIONS", f"--require {preload}", " ")])


LANGUAGE: Final = Language(
    name="JavaScript",
    manifests=r"package\.json|deno\.jsonc?",
    sources=r"\.([cm]?[jt]sx?|vue|svelte)$",
    programs=r"node(_modules)?|p?np[mx]|yarn|bunx?|deno|jest|vitest|mocha|husky|lint-staged",
    detect=projects.detect,
    ci=ci.COMMANDS,
    hosts=_HOSTS,
    split_setup=projects.split_setup,
    uses_parents=True,
    isolate=_isolate,
    observe=_observe,
    syntaxes=[_SYNTAX],
    settings={
        r"(jest|vitest|karma|ava|playwright)\.(conf|config|workspace)\.\w+|\.mocharc.*|mocha\.opts": WHOLE,
        r"\.npmrc|\.(nyc|c8)rc.*|\.?(eslint|biome|tsconfig)(rc|ignore)?(\.(?!py|md)[\w.]+)?": WHOLE,
        r"package\.json": rf'^([ \t]*).*"(?:jest|mocha|ava|nyc|c8|eslintConfig)": *\{{{BLOCK}',
        r"vite\.config\.\w+": rf"^([ \t]*).*\btest:{BLOCK}",
    },
)
