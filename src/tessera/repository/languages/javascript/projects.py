"""Detect JavaScript projects and workspaces: npm, pnpm, Yarn (classic and Berry) and Bun.

`detect` returns a `Toolchain`: the commands that install the dependencies, and the *check* that runs the
tests. A *member* is one package of a workspace.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from typing import Any, Final, NamedTuple

from tessera.agent_programs.record import table
from tessera.repository.languages.javascript.install_scripts import REPEATED_SCRIPTS, can_repeat_install
from tessera.repository.languages.toolchain import NOT_PROJECTS, Directory, SetupCommands, Toolchain, matches

_MANIFEST: Final = "package.json"
_PNPM_WORKSPACE: Final = "pnpm-workspace.yaml"
_COMMIT_HOOKS: Final = (".husky/pre-commit", ".githooks/pre-commit", "lefthook.yml")
_PLACEHOLDER: Final = "no test specified"  # in the test script that `npm init` writes
_ACTIVATION: Final = 'export PATH="$PWD/node_modules/.bin:$PATH"'
_TEST_FILE: Final = re.compile(r"(^|[/._-])(test|spec|__tests__)s?[/._-]")
_ALL_MEMBERS: Final = re.compile(r"--workspaces|--recursive| -(ws|r)\b|\b(lerna|turbo|nx|wsrun|workspaces)\b")
_CALLS_SCRIPT: Final = re.compile(r"\b(?:npm-run-all|run-[sp]|p?npm|yarn|bun)[ :]([^&|;]*)")
_SEARCHES_TREE: Final = re.compile(r"\b(jest|vitest)\b")
_WATCH_OPTION: Final = re.compile(
    r" --watch(All)?(=true)?(?= |$)|(?<=vitest) (watch|dev)\b|(?<=mocha|itest) -w\b"
)
_WATCHES_BY_DEFAULT: Final = {r"vitest\b(?!.*\brun\b)": "--run", r"ng test\b(?!.*watch)": "--watch=false"}
_WATCHES_OUTSIDE_CI: Final = re.compile(r"\bvitest\b(?!.*\brun\b)|(-scripts|craco|-rewired) test\b")


class _Manager(NamedTuple):
    name: str
    program: str
    lock_files: tuple[str, ...]
    install_locked: str
    install_unlocked: str
    test_member: str  # runs the tests of one package of a workspace
    test_members: str | None = None  # runs the tests of every package that has some
    run_members: str | None = None  # runs a script in every package that has it


_NPM: Final = _Manager(
    "npm",
    "npm",
    ("package-lock.json", "npm-shrinkwrap.json"),
    "npm ci --no-audit --no-fund",
    "npm install --no-package-lock --no-audit --no-fund",
    "npm test --workspace {path}",
    "npm test --workspaces --if-present",
    "npm run {script} --workspaces --if-present",
)
_PNPM: Final = _Manager(
    "pnpm",
    "pnpm",
    ("pnpm-lock.yaml",),
    "pnpm install --frozen-lockfile",
    "pnpm install --no-lockfile",
    "pnpm --dir {path} test",
    "pnpm --recursive --if-present test",
    "pnpm --recursive --if-present run {script}",
)
_YARN: Final = _Manager(
    "Yarn classic",
    "yarn",
    ("yarn.lock",),
    "yarn install --frozen-lockfile",
    "yarn install --no-lockfile",
    "yarn --cwd {path} test",
)
_BERRY: Final = _YARN._replace(
    name="Yarn Berry",
    install_locked="yarn install --immutable",
    install_unlocked="yarn install --no-immutable",
)
_BUN: Final = _Manager(
    "Bun",
    "bun",
    ("bun.lock", "bun.lockb"),
    "bun install --no-save",  # Bun accepts an outdated lock file even in CI, so projects commit such files
    "bun install --no-save",
    "bun run --cwd {path} test",
)
_MANAGERS: Final = (_PNPM, _YARN, _BUN, _NPM)  # npm is last, because its lock file is often there by mistake
_COREPACK: Final = {"COREPACK_HOME": "corepack"}  # downloads the version that `packageManager` names
_TURBO_CACHE: Final = {"TURBO_CACHE_DIR": ".turbo/cache"}  # in a linked worktree, the default is outside it
_DOWNLOADS: Final = {
    _NPM: {"npm_config_cache": "npm"},
    _PNPM: {  # pnpm 11 changed the prefix
        **dict.fromkeys(("npm_config_store_dir", "pnpm_config_store_dir"), "pnpm"),
        **dict.fromkeys(("npm_config_cache_dir", "pnpm_config_cache_dir"), "pnpm-metadata"),
        **_COREPACK,
    },
    _YARN: {"YARN_CACHE_FOLDER": "yarn", **_COREPACK},
    _BERRY: {"YARN_GLOBAL_FOLDER": "yarn-berry", **_COREPACK},
    _BUN: {"BUN_INSTALL_CACHE_DIR": "bun"},
}
_REGISTRY_FILES: Final = {
    _YARN: (".npmrc", ".yarnrc"),
    _BERRY: (".yarnrc.yml",),
    _BUN: (".npmrc", ".bunfig.toml"),
}


def detect(directory: Directory) -> Toolchain | None:
    """Return the directory's JavaScript toolchain, or None if it has no `package.json`."""
    if _MANIFEST not in directory.files:
        return None
    package = directory.json(_MANIFEST)
    manager = _manager(directory, package)
    members = _members(directory, package)
    is_locked = any(name in directory.committed for name in manager.lock_files)
    run = f"{manager.program} run"
    test = f"{run} test" if manager is _BUN else f"{manager.program} test"  # `bun test` ignores the script
    script = script_text(package, "test") if _has_tests(package) else ""
    if script:
        check = [_once(manager, package, test)]
        rest = {path: each for path, each in members.items() if _is_left_out(directory, path, each, script)}
        check += [_member_test(manager, path, member) for path, member in rest.items()]
    else:
        check = _member_tests(manager, members)
    setup = [manager.install_locked if is_locked else manager.install_unlocked]
    if check and _needs_build(directory, package, members):
        check.insert(0, f"{run} build")
        if any("test" in directory.text(name) for name in _COMMIT_HOOKS):  # they run in the agent's worktree
            setup.append(check[0])
    return Toolchain(
        name=f"{manager.name} workspace" if members else manager.name,
        program=manager.program,
        manifest=_MANIFEST,
        setup=tuple(setup),
        check=tuple(check),
        test_commands=(test, f"{run} test") if check else (),
        path=(f"{directory.in_worktree}/node_modules/.bin",),
        env=_TURBO_CACHE if directory.first("turbo.json", "turbo.jsonc") else {},
        downloads=_DOWNLOADS[manager],
        registry_files=_REGISTRY_FILES.get(manager, (".npmrc",)),
        gaps=("a stale Bun lock file",) if is_locked and manager is _BUN else (),
        script=script,
        covers=tuple(members),
        links=tuple(re.findall(r'"(?:file:|link:|portal:)([^"]+)"', directory.text(_MANIFEST))),
        scripts=_install_scripts(directory, manager, package, members),
        activation=_ACTIVATION if _WATCH_OPTION.search(script) else None,
    )


def split_setup(toolchain: Toolchain) -> SetupCommands:
    """Separate the installation of the dependencies, if `setup` can repeat the project's own scripts."""
    if toolchain.scripts is None:
        return SetupCommands((), toolchain.setup)
    return SetupCommands(toolchain.setup[:1], [*toolchain.scripts, *toolchain.setup[1:]])


def _install_scripts(
    directory: Directory, manager: _Manager, package: dict[str, Any], members: dict[str, dict[str, Any]]
) -> tuple[str, ...] | None:
    """Return commands that rerun the project's own install scripts, or None if that is not possible."""
    root_scripts = table(package, "scripts")
    member_scripts = [table(member, "scripts") for member in members.values()]
    of_members = [name for name in REPEATED_SCRIPTS if any(name in scripts for scripts in member_scripts)]
    if manager is _BERRY:  # it keeps its state elsewhere
        return None
    if not all(map(can_repeat_install, (root_scripts, *member_scripts))):
        return None
    if of_members and manager.run_members is None:
        return None
    commands = (
        *((manager.run_members or "").format(script=name) for name in of_members),
        *(f"{manager.program} run {name}" for name in REPEATED_SCRIPTS if name in root_scripts),
    )
    return None if commands and "ignore-scripts" in directory.text(".npmrc") else commands


def _manager(directory: Directory, package: dict[str, Any]) -> _Manager:
    """Identify the package manager by `packageManager`, by a lock file, or by its configuration file."""
    program, _, version = str(package.get("packageManager", "")).partition("@")
    locks = [(manager, name) for manager in _MANAGERS for name in manager.lock_files]
    candidates = [
        *(manager for manager in _MANAGERS if manager.program == program),
        *(manager for manager, name in locks if name in directory.committed),
        *([_PNPM] if _PNPM_WORKSPACE in directory.files else []),
        *([_YARN] if ".yarnrc.yml" in directory.files else []),
        *(manager for manager, name in locks if (directory.path / name).exists()),
        _NPM,
    ]
    if candidates[0] is not _YARN:
        return candidates[0]
    if program == "yarn":
        return _YARN if version.startswith("1.") else _BERRY
    is_berry = ".yarnrc.yml" in directory.files or "\n__metadata:" in directory.text("yarn.lock")
    return _BERRY if is_berry else _YARN


def _members(directory: Directory, package: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Map the directory of each package in a JavaScript monorepo to its parsed `package.json`."""
    declared = table(package, "workspaces").get("packages", package.get("workspaces"))
    patterns = list(map(str, declared)) if isinstance(declared, list) else []
    if section := re.search(r"^packages:(.*(\n[-\s#].*)*)", directory.text(_PNPM_WORKSPACE), re.MULTILINE):
        patterns += re.findall(r"[!\w.*@][^\s,'\"\]]*", re.sub("#.*", "", section[1]))
    excluded = [pattern[1:] for pattern in patterns if pattern.startswith("!")]
    return {
        path: directory.json(f"{path}/{_MANIFEST}")
        for path in directory.holding(_MANIFEST)
        if matches(path, patterns) and not matches(path, excluded)
    }


def script_text(package: dict[str, Any], name: str) -> str:
    """Return the text of a script, and of the scripts that it may run."""
    scripts = {key: str(value) for key, value in table(package, "scripts").items()}
    names = [name, f"pre{name}"]
    for script_name in names:  # the list grows
        called = (
            " ".join(_CALLS_SCRIPT.findall(scripts.get(script_name, "")))
            .replace('"', " ")
            .replace("'", " ")
            .split()
        )
        names += [key for key in scripts if key not in names and matches(key, called)]
    return "\n".join(scripts[script_name] for script_name in names if script_name in scripts)


def _once(manager: _Manager, package: dict[str, Any], command: str) -> str:
    """Return `command`, which runs a package's test script, or a replacement if that would never end."""
    scripts = table(package, "scripts")
    script = str(scripts["test"])
    plain = _WATCH_OPTION.sub("", script)
    before = ""
    separator = ""
    if plain != script:
        before = f"{manager.program} run pretest && " if "pretest" in scripts else ""
        command = f"yarn exec {shlex.quote(plain)}" if manager is _BERRY else plain
    elif manager is _NPM:
        separator = " --"
    for pattern, option in _WATCHES_BY_DEFAULT.items():
        if re.match(pattern, plain.rpartition("&&")[2].strip()):  # an option reaches only the last command
            return f"{before}{command}{separator} {option}"
    called = script_text(package, "test").replace(script, plain)
    return before + (f"CI=true {command}" if _WATCHES_OUTSIDE_CI.search(called) else command)


def _is_left_out(directory: Directory, path: str, member: dict[str, Any], script: str) -> bool:
    """Return True if a workspace's member has tests that the root's test `script` does not seem to run."""
    if not _has_tests(member) or NOT_PROJECTS.search(path) or _ALL_MEMBERS.search(script):
        return False
    runner = _SEARCHES_TREE.search(script_text(member, "test"))
    if runner and re.search(rf"(?m)\b{runner[0]}( run)?( -\S+)*( &&|$)", script):
        return False
    return any(map(_TEST_FILE.search, directory.subdirectory(path).files))


def _member_test(manager: _Manager, path: str, member: dict[str, Any]) -> str:
    command = manager.test_member.format(path=shlex.quote(path))
    once = _once(manager, member, command)
    return once if command in once else f"(cd {shlex.quote(path)} && {_ACTIVATION} && {once})"


def _has_tests(package: dict[str, Any]) -> bool:
    script = table(package, "scripts").get("test")
    return bool(script) and _PLACEHOLDER not in str(script)


def _member_tests(manager: _Manager, members: dict[str, dict[str, Any]]) -> list[str]:
    """Return the commands that test the packages of a monorepo, skipping placeholder test scripts."""
    tested = [path for path, package in members.items() if _has_tests(package)]
    with_script = [path for path, package in members.items() if table(package, "scripts").get("test")]
    # For an empty command, `_once` returns something only if the script would keep watching files.
    watches = any(_once(manager, members[path], "") for path in tested)
    if tested and tested == with_script and manager.test_members and not watches:
        return [manager.test_members]
    return [_member_test(manager, path, members[path]) for path in tested]


def _needs_build(directory: Directory, package: dict[str, Any], members: dict[str, dict[str, Any]]) -> bool:
    """Return True if a monorepo must be built before its tests can run.

    This is so if one package imports another's build output and the test script does not run the build.
    """
    scripts = table(package, "scripts")
    if "build" not in scripts or any("build" in str(scripts.get(name)) for name in ("pretest", "test")):
        return False
    imported = {
        name
        for member in (package, *members.values())
        for kind in ("dependencies", "devDependencies", "peerDependencies")
        for name in table(member, kind)
    }
    entry_points = (
        posixpath.normpath(f"{path}/{entry}")
        for path, member in members.items()
        if str(member.get("name")) in imported
        for entry in _entry_points([member.get("main"), member.get("exports")])
    )
    return any(not directory.first(entry, f"{entry}.js", f"{entry}/index.js") for entry in entry_points)


def _entry_points(declared: object) -> list[str]:
    """Return the files that `main` or `exports` names, under any condition. Patterns are left out."""
    if isinstance(declared, dict | list):
        values = declared.values() if isinstance(declared, dict) else declared
        return [entry for value in values for entry in _entry_points(value)]
    return [declared] if isinstance(declared, str) and "*" not in declared else []
