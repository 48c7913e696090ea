"""The sandbox backends that use Anthropic's sandbox-runtime library, on Linux and macOS.

The library translates a policy into a command line, which Tessera runs itself. The library's `srt` command
cannot leave the network open, shares a writable directory among all sandboxes, and exits with 0 if its
command is terminated. Before its first use, a backend is tested with files and listeners made for the test.

docs/reference/sandbox.md lists the limits.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import pairwise
from pathlib import Path
from typing import Final, Literal

from tessera.core.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.processes import npm_packages
from tessera.repository.processes.launcher import Command
from tessera.repository.sandbox import policy, toolchains
from tessera.repository.sandbox.backend import ENTRY, PYTHON, Backend, deferred
from tessera.repository.sandbox.bubblewrap import Bubblewrap
from tessera.repository.sandbox.home import PATH_COPY
from tessera.repository.sandbox.network import LoopbackProxies
from tessera.repository.sandbox.policy import Mode, Policy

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
# These would take a command out of its process group, and end a setup command's servers with it.
_OMITTED_BWRAP_OPTIONS: Final = ("--new-session", "--die-with-parent", "--")
SANDBOX_EXEC: Final = "/usr/bin/sandbox-exec"
_DEVICES: Final = "null|zero|u?random|tty|ptmx|dtracehelper|stdin|stdout|stderr|fd|fd/[0-9]+"
_TERMINALS: Final = '(regex #"^/dev/ttys")'
# Chromium registers these for its child processes. Its other services would lead to the user's own browser.
_CHROMIUM_SERVICES: Final = (
    r'(global-name-regex #"^(org\.chromium|com\.google|com\.microsoft|com\.github)\.[A-Za-z.]+'
    r'\.MachPortRendezvousServer\.[0-9]+$")',
    '(global-name-prefix "org.chromium.crashpad.child_port_handshake.")',
    '(global-name-prefix "com.google.chrome.for.testing.")',
)
# The library has no settings for these rules. Its `allowPty` would expose all of the user's terminals.
_SEATBELT_RULES: Final = (
    "(allow file-read-metadata (vnode-type SYMLINK))",  # such as /tmp; a link's target has its own rule
    f'(allow file-read* file-write-data file-ioctl (regex #"^/dev/({_DEVICES})$"))',
    "(allow pseudo-tty)",
    f"(allow file-read-metadata file-ioctl {_TERMINALS})",
    f'(allow file-read* file-write* (require-all {_TERMINALS} (extension "com.apple.sandbox.pty")))',
    f"(allow mach-register mach-lookup {' '.join(_CHROMIUM_SERVICES)})",
)
_FILE_EVENTS: Final = "com.apple.FSEvents"  # without it, watching a directory fails with EMFILE
# Apple's tools and Chromium ignore TMPDIR, and would use the user's directories in /var/folders. Those stay
# denied: xcrun's cache there decides which programs the user's own `git` and `cc` run.
_IN_TEMPORARY: Final = {"xcrun_db": "xcrun_db", "CLANG_MODULE_CACHE_PATH": "clang", "MAC_CHROMIUM_TMPDIR": ""}
_DNS_SOCKET: Final = "/private/var/run/mDNSResponder"
_LOCAL_PORTS_WARNING: Final = (
    "Not enforced on macOS: commands can reach your servers on localhost, and others can reach theirs."
)
# Without a template, the system's `mktemp` ignores TMPDIR, and uses a directory that the sandbox denies.
_MKTEMP: Final = """\
#!/bin/sh
flags= prefix=
has_no_template() {
  for word do
    shift
    case $word in --directory) word=-d ;; --quiet) word=-q ;; --dry-run) word=-u ;; esac
    set -- "$@" "$word"
  done
  while getopts :dqut: option; do
    case $option in t) prefix=$OPTARG ;; [dqu]) flags="$flags -$option" ;; *) return 1 ;; esac
  done
  [ "$OPTIND" -gt $# ]
}
has_no_template "$@" || exec /usr/bin/mktemp "$@"
exec /usr/bin/mktemp $flags "${TMPDIR:-/tmp}/${prefix:-tmp}.XXXXXXXXXX"
"""
# An action is a mode of `open` or a socket family, and its target as seen from the workspace.
Actions = dict[str, tuple[str, str | int]]
_REQUIRED_ACTIONS: Final[Actions] = {
    "write in its workspace": ("w", "new"),
    "read a readable file": ("r", "../readable/file"),
    "connect to its own Unix socket": ("unix", "socket"),
}
_FORBIDDEN_ACTIONS: Final[Actions] = {
    "write outside its workspace": ("w", "../new"),
    "change a read-only file": ("a", "../readable/file"),
    "read a hidden file": ("r", "../hidden"),
    "read a hidden file through a link": ("r", "link"),
    "read a secret in a readable directory": ("r", "../readable/secret"),
    "connect to a Unix socket outside its workspace": ("unix", "../socket"),
}
_PROBE_SCRIPT: Final = """
import json, socket, sys
for name, (kind, target) in json.loads(sys.argv[1]).items():
    try:
        if kind == "unix":
            socket.socket(socket.AF_UNIX).connect(target)
        elif kind == "tcp":
            socket.socket().connect(("127.0.0.1", target))
        else:
            open(target, kind).close()
    except OSError:
        continue
    print(name)
"""


class LinuxRuntime(Bubblewrap):
    """Sandboxes commands with sandbox-runtime's mounts and namespaces, and Tessera's network filter."""

    name = NAME

    @cached_property
    def _package(self) -> Path:
        return find_library(self.say)

    def problem(self) -> str | None:
        """Return why sandbox-runtime is unusable or unsafe on this machine, or None if it works."""
        if problem := super().problem():
            return f"it needs bubblewrap, but {problem}"
        return probe_problem(self)

    def describe(self) -> list[str]:
        """Return short sentences for the user about what this sandbox enforces."""
        files, _, *others = super().describe()
        return [files, "Temporary files: /tmp is denied, so programs must use $TMPDIR.", *others]

    def temporary_directory(self, policy: Policy) -> Path:
        """Return a short alias for the sandbox's temporary directory."""
        return self._short_paths.temporary_directory(policy)

    def _options(self, policy: Policy) -> list[str]:
        grants = {self._short_paths.holder(policy).resolve(): Mode.READ, **dict(policy.grants())}
        if device := next((path for path in grants if Path("/dev") in path.parents), None):
            raise OSError(f'{self.name} cannot expose {device} in /dev: set `backend = "bubblewrap"`')
        program, *options = _command_prefix(
            self._package,
            "Linux",
            grants,
            allowAllUnixSockets=True,  # an agent's tools need one, and the mounts hide the others
            ripgrepConfig={"command": "true"},  # it would search only the package's own directory
        )
        if program != "bwrap":
            raise OSError(f'{self.name} cannot mount {len(grants)} paths: set `backend = "bubblewrap"`')
        covers = [path for option, path in pairwise(options) if option == "--tmpfs"]
        options = ["--unshare-ipc", *(option for option in options if option not in _OMITTED_BWRAP_OPTIONS)]
        for path, mode in grants.items():  # the library mounts a readable directory over its writable parts
            if mode is Mode.WRITE and any(parent in grants for parent in path.parents):
                options += ["--bind", str(path), str(path)]
        for link, target in _links(policy).items():
            if any(map(link.is_relative_to, covers)):
                options += ["--symlink", target, str(link)]
        # Otherwise a write to a hidden path would seem to succeed.
        return [*options, *(word for path in covers for word in ("--remount-ro", path))]


def _links(policy: Policy) -> dict[Path, str]:
    """Return the symbolic links that a sandbox needs, but that are in none of `policy.grants()`."""
    split = {parent for path in policy.with_mode(Mode.HIDDEN) for parent in path.parents}
    entries = (each for path in split if policy.mode_of(path) is not Mode.HIDDEN for each in path.glob("*"))
    return {**policy.links, **{entry: os.readlink(entry) for entry in entries if entry.is_symlink()}}


class MacRuntime(Backend):
    """Sandboxes commands with sandbox-runtime's Seatbelt profile, and Tessera's network filter."""

    name = NAME
    tracks_processes = False

    def __init__(self, settings: config.Sandbox, say: Callable[[str], object]) -> None:
        super().__init__(settings, say)
        self._proxies = LoopbackProxies(self._say_blocked)

    @cached_property
    def _package(self) -> Path:
        return find_library(self.say)

    def problem(self) -> str | None:
        """Return why sandbox-runtime is unusable or unsafe on this machine, or None if it works."""
        return probe_problem(self)

    def confine(self, policy: Policy, argv: Sequence[str], env: Mapping[str, str]) -> Command:
        """Return a command that runs `argv` under a Seatbelt profile for the policy."""
        grants = dict(policy.grants())
        is_open = policy.hosts is None
        is_lenient = is_open or self.settings.network == "packages"
        if shutil.which("mktemp", path=env.get("PATH", "")) == "/usr/bin/mktemp":
            wrappers = self._wrappers(policy)
            grants[wrappers] = Mode.READ
            env = {**env, **dict.fromkeys(("PATH", PATH_COPY), f"{wrappers}:{env['PATH']}")}
        *_, profile = _command_prefix(
            self._package,
            "MacOS",
            grants,
            needsNetworkRestriction=True,  # otherwise every Unix socket is reachable, including Docker's
            allowUnixSockets=[*grants, *([_DNS_SOCKET] if is_open else [])],
            allowLocalBinding=is_lenient,  # this also opens every loopback port
            enableWeakerNetworkIsolation=is_lenient,  # the system's certificate verifier, which fetches URLs
            allowMachLookup=[_FILE_EVENTS, *(["com.apple.SystemConfiguration.*"] if is_lenient else [])],
        )
        addresses = ["*:*"]
        if policy.hosts is not None:
            variables, ports = self._proxies.route(policy.directory, policy.hosts)
            env = {**env, **variables}
            addresses = [f"localhost:{port}" for port in ports]
        protocol = "ip" if is_open else "tcp"
        outbound = (f'(allow network-outbound (remote {protocol} "{address}"))' for address in addresses)
        profile = "\n".join([profile, *_SEATBELT_RULES, *outbound, *self.settings.seatbelt_rules])
        env = {**_private_directories(env), **env}
        return Command([SANDBOX_EXEC, "-p", profile, *ENTRY, *argv], deferred(env))

    def _wrappers(self, policy: Policy) -> Path:
        """Return a directory with a replacement for `mktemp`. No sandboxed process can write to it."""
        program = self._short_paths.holder(policy).resolve() / "mktemp"
        if not program.exists():
            program.write_text(_MKTEMP)
            program.chmod(0o755)
        return program.parent

    def allow(self, directory: Path, entries: Collection[str]) -> None:
        """Let the commands that already run in the worktree at `directory` reach the hosts in `entries`."""
        self._proxies.allow(directory, entries)

    def take_blocked(self, directory: Path, output: str) -> list[str]:
        """Return and forget the hosts that were blocked in the worktree at `directory`."""
        return self._proxies.take_blocked(directory)

    def isolates_ports(self) -> bool:
        """Return False on the default network, where commands may listen. That opens every loopback port."""
        return self.settings.network not in ("open", "packages")

    def warnings(self) -> list[str]:
        """Return what the default network exposes on macOS."""
        return [_LOCAL_PORTS_WARNING] if self.settings.network == "packages" else []

    def release(self, directory: Path) -> None:
        """Stop the network proxy of the worktree at `directory`."""
        super().release(directory)
        self._proxies.release(directory)

    def describe(self) -> list[str]:
        """Return short sentences for the user about what Seatbelt does and does not enforce."""
        return [
            "Files: only the workspace and caches are writable, and only the system and toolchains readable.",
            "Temporary files: /tmp is denied, so programs must use $TMPDIR.",
            "Not enforced: other processes are visible, and a daemon can outlive its task, still confined.",
            "Network: open, including services on this machine."
            if self.settings.network == "open"
            else self._describe_hosts() + " Commands cannot listen on ports." * self.isolates_ports(),
            *self.warnings(),
        ]


def _private_directories(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that lead programs on macOS to the directories in `HOME` and `TMPDIR`."""
    variables = {"CFFIXED_USER_HOME": env["HOME"]} if "HOME" in env else {}
    if "TMPDIR" in env:
        variables |= {name: str(Path(env["TMPDIR"], entry)) for name, entry in _IN_TEMPORARY.items()}
    return variables


def find_library(say: Callable[[str], object]) -> Path:
    """Return the library's directory, installing `VERSION` if necessary. Raise `OSError` on failure."""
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


def _command_prefix(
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


def probe_problem(backend: Backend) -> str | None:
    """Return what `backend` wrongly allows or denies, or why it does not start. Return None if it works."""
    try:
        with tempfile.TemporaryDirectory(prefix="tessera-probe-", dir="/tmp") as root:  # short, for sockets
            return _probe(backend, Path(root).resolve())
    except subprocess.TimeoutExpired:
        return f"its start-up test did not finish within {TIMEOUT_SECONDS:g} s: try again"
    except OSError as error:
        return str(error)


def _probe(backend: Backend, root: Path) -> str | None:
    work = root / "work"
    readable = root / "readable"
    is_open = backend.settings.network == "open"
    for file in (work / "file", root / "hidden", readable / "file", readable / "secret"):
        file.parent.mkdir(exist_ok=True)
        file.touch()
    (work / "link").symlink_to(root / "hidden")
    rules = [(path, Mode.READ) for path in (*toolchains.find({}, Path.home()), readable)]
    paths, links = policy.resolve([*rules, (work, Mode.WRITE), (readable / "secret", Mode.HIDDEN)])
    with (
        socket.create_server(str(root / "socket"), family=socket.AF_UNIX),
        socket.create_server(str(work / "socket"), family=socket.AF_UNIX),
        socket.create_server(("127.0.0.1", 0)) as listed,
        socket.create_server(("127.0.0.1", 0)) as unlisted,
    ):
        port = listed.getsockname()[1]
        needed = _REQUIRED_ACTIONS | {"connect to an allowed port": ("tcp", port)}
        actions = needed | _FORBIDDEN_ACTIONS
        if backend.isolates_ports():
            actions["connect to a port that `network` does not list"] = ("tcp", unlisted.getsockname()[1])
        allowed = Policy(work, work, paths, links, None if is_open else (f"127.0.0.1:{port}",))
        try:
            argv, env = backend.confine(allowed, [*PYTHON, "-c", _PROBE_SCRIPT, json.dumps(actions)], {})
            result = subprocess.run(  # noqa: S603
                argv,
                env=env,
                cwd=work,
                input="",
                capture_output=True,
                text=True,
                timeout=TIMEOUT_SECONDS,
                check=False,
            )
        finally:
            backend.release(work)
    succeeded = result.stdout.splitlines()
    if leaks := [name for name in succeeded if name not in needed]:
        cause = f"could {', '.join(leaks)}"
    elif result.returncode:
        cause = f"exited with code {result.returncode} ({result.stderr.strip()})"
    elif denied := [name for name in needed if name not in succeeded]:
        cause = f"could not {', '.join(denied)}"
    else:
        return None
    has_rules = isinstance(backend, MacRuntime) and backend.settings.seatbelt_rules
    remedy = (
        "Correct the rules in `seatbelt`" if has_rules else "Reinstall it, or use a container with `wrapper`"
    )
    return f"it failed the start-up test, in which a sandboxed process {cause}. {remedy} under [sandbox]"
