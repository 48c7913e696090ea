"""Choose the installed tools and environment variables that a sandbox gets, and the credentials to hide."""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from fnmatch import translate
from functools import cache
from pathlib import Path
from typing import Final

import tessera

SYSTEM: Final = (
    *("/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32", "/etc", "/opt", "/sys"),
    *("/nix", "/gnu", "/snap", "/run/current-system"),
    *("/var/lib/gems", "/var/cache/fontconfig", "/etc/resolv.conf"),  # the last is often a link into /run
    # macOS. /System/Volumes/Data leads to the user's files, and /Library has keychains and application data.
    *("/System/Library", "/System/Cryptexes", "/System/Volumes/Preboot/Cryptexes", "/Applications/Xcode.app"),
    *("/Library/Apple", "/Library/Developer", "/Library/Frameworks", "/Library/Java", "/private/var/select"),
    *("/Library/Preferences/com.apple.dt.Xcode.plist", "/private/var/db/dyld", "/private/var/db/timezone"),
)
# Version managers and user-level installations, relative to the home directory.
IN_HOME: Final = (
    *(
        ".pyenv",
        ".rbenv",
        ".nodenv",
        ".goenv",
        ".nvm",
        ".volta",
        ".asdf",
        ".rustup",
        ".ghcup",
        ".nix-profile",
    ),
    *(".sdkman/candidates", ".cargo/bin", ".bun/bin", ".deno/bin", "go/bin", ".cache/ms-playwright"),
    *(".local/bin", ".local/lib", ".local/pipx/venvs", ".local/pipx/shared", ".tool-versions"),
    *(".local/share/pipx/venvs", ".local/share/pipx/shared", ".local/share/pypoetry/venv"),
    *(".local/share/uv/python", ".local/share/uv/tools", ".local/share/mise", ".local/share/fnm"),
)
# Variables whose value is an installation or a file of certificates.
LOCATIONS: Final = (
    *("PYENV_ROOT", "RBENV_ROOT", "NVM_DIR", "VOLTA_HOME", "ASDF_DIR", "ASDF_DATA_DIR", "MISE_DATA_DIR"),
    *("RUSTUP_HOME", "GOROOT", "JAVA_HOME", "DOTNET_ROOT", "VIRTUAL_ENV", "CONDA_PREFIX"),
    "HOMEBREW_PREFIX",
    *("PLAYWRIGHT_BROWSERS_PATH", "SSL_CERT_FILE", "SSL_CERT_DIR", "NIX_SSL_CERT_FILE", "CURL_CA_BUNDLE"),
    *("REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "GIT_SSL_CAINFO", "PIP_CERT"),
)
# These stay hidden if the user makes the home directory readable. Naming one under `read` reveals it.
CREDENTIALS: Final = (
    *(".ssh", ".gnupg", ".netrc", ".git-credentials", ".aws", ".azure", ".kube", ".docker", ".pgpass"),
    *(".config/gcloud", ".config/gh", ".config/glab-cli", ".config/tea", ".config/git/credentials"),
    *(".npmrc", ".pypirc", ".cargo/credentials", ".cargo/credentials.toml", ".local/share/keyrings"),
    *(".claude.json", "Library/Keychains"),
)
_PREFIX_SIGNS: Final = ("lib", "libexec", "pyvenv.cfg", "conda-meta")
_SYSTEM_PROGRAMS: Final = ("/usr/bin", "/usr/sbin", "/bin", "/sbin")
# Variables that name a writable directory, such as GOPATH, are left out so that tools use the private home.
HARMLESS_VARIABLES: Final = (
    *("PATH", "PWD", "USER", "LOGNAME", "SHELL", "TZ", "LANG", "LANGUAGE", "LC_*", "LOCALE_ARCHIVE", "CI"),
    *("TERM", "COLORTERM", "NO_COLOR", "FORCE_COLOR", "SOURCE_DATE_EPOCH"),
    *("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"),
    *("GIT_AUTHOR_*", "GIT_COMMITTER_*", "GIT_CEILING_DIRECTORIES"),
    *("CC", "CXX", "CFLAGS", "CXXFLAGS", "CPPFLAGS", "LDFLAGS", "LD_LIBRARY_PATH", "PKG_CONFIG_PATH"),
    *("PYTHONPATH", "PYTHONUNBUFFERED", "PYTHONDONTWRITEBYTECODE", "PYTHONUTF8", "PYENV_VERSION"),
    *(
        "PIP_*INDEX_URL",
        "PIP_FIND_LINKS",
        "PIP_TRUSTED_HOST",
        "PIP_*TIMEOUT",
        "PIP_DISABLE_PIP_VERSION_CHECK",
    ),
    *("UV_*INDEX", "UV_*INDEX_URL", "UV_NATIVE_TLS", "UV_PYTHON", "UV_PYTHON_DOWNLOADS", "UV_HTTP_TIMEOUT"),
    *("NODE_PATH", "NODE_ENV", "NODE_OPTIONS", "NPM_CONFIG_REGISTRY", "npm_config_registry"),
    *("UV_OFFLINE", "PIP_NO_INDEX", "npm_config_offline", "NPM_CONFIG_OFFLINE", "CARGO_NET_*"),
    *("YARN_REGISTRY", "YARN_NPM_REGISTRY_SERVER", "BUN_CONFIG_REGISTRY", "CARGO_REGISTRIES_*_INDEX"),
    *("COREPACK_ENABLE_*", "COREPACK_NPM_REGISTRY", "COREPACK_INTEGRITY_KEYS"),
    *("GOFLAGS", "GOPROXY", "GOPRIVATE", "GONOSUMDB", "GOSUMDB", "GOTOOLCHAIN", "CGO_ENABLED"),
    *("RUSTFLAGS", "RUST_BACKTRACE", "RUSTUP_TOOLCHAIN", "RUSTUP_AUTO_INSTALL"),
    *LOCATIONS,
)
_URL_WITH_LOGIN: Final = re.compile(r"://[^/\s]*@")


def find(env: Mapping[str, str], home: Path, *state: Path) -> list[Path]:
    """Return the system and toolchain paths that sandboxed commands must be able to read.

    These include the installations named by `PATH` and by variables such as `JAVA_HOME` in `env`. Paths in
    `state`, the directories with Tessera's state and worktrees, are ignored.
    """
    named = [*env.get("PATH", "").split(os.pathsep), *(env.get(name, "") for name in LOCATIONS)]
    pnpm = os.environ.get("PNPM_HOME") or str(home / ".local/share/pnpm")
    named += [f"{pnpm}/{name}" for name in ("global", "nodejs", "store", ".tools")]
    paths = [
        Path(path) for path in named if os.path.isabs(path) and not any(map(Path(path).is_relative_to, state))
    ]
    return [path for path in _find(tuple(paths), home) if not home.is_relative_to(path)]


@cache
def _find(named: tuple[Path, ...], home: Path) -> list[Path]:
    paths = [*map(Path, (*SYSTEM, sys.prefix, sys.base_prefix)), Path(tessera.__file__).parent]
    paths += [home / name for name in IN_HOME]
    for path in named:
        paths += [path, _installation(path, home)]
        if str(path) not in _SYSTEM_PROGRAMS:
            paths += [needed for link in _links_in(path) for needed in of_program(link, home)]
    return [path for path in dict.fromkeys(paths) if os.path.exists(path)]


def of_program(program: Path, home: Path) -> list[Path]:
    """Return the paths that a sandbox must be able to read in order to run the executable `program`.

    These are the file itself and its installation directory, if any, such as `/opt/node` for
    `/opt/node/bin/node`.
    """
    directory = program.resolve().parent
    installation = _installation(directory, home)
    return [program] if installation == directory else [program, installation]


def _installation(directory: Path, home: Path) -> Path:
    """Return the installation root for a directory of executables: `/opt/node` for `/opt/node/bin`.

    Return `directory` itself if no root is recognized, or if the root is too broad, like the home directory.
    """
    if "node_modules" in directory.parts:
        return Path(*directory.parts[: directory.parts.index("node_modules") + 1])
    prefix = directory.parent
    is_general = home.is_relative_to(prefix) or prefix == home / ".local" or os.path.lexists(prefix / ".git")
    is_prefix = directory.name == "bin" and any(os.path.exists(prefix / name) for name in _PREFIX_SIGNS)
    return prefix if is_prefix and not is_general else directory


def _links_in(directory: Path) -> Iterator[Path]:
    """Yield the symbolic links to executable files in a directory."""
    with suppress(OSError), os.scandir(directory) as entries:
        for entry in entries:
            if entry.is_symlink() and os.path.isfile(entry) and os.access(entry, os.X_OK):
                yield Path(entry)


@cache
def system_secrets(directory: str = "/etc") -> list[Path]:
    """Return the paths under `directory` that this user can read but that are not world-readable.

    For root, an example is /etc/shadow.
    """
    secrets = []
    with suppress(OSError), os.scandir(directory) as entries:
        for entry in entries:
            mode = entry.stat(follow_symlinks=False).st_mode
            if not mode & stat.S_IROTH and os.access(entry, os.R_OK):
                secrets.append(Path(entry))
            elif stat.S_ISDIR(mode):
                secrets += system_secrets(entry.path)
    return secrets


def passed_variables(env: Mapping[str, str], requested: Sequence[str]) -> dict[str, str]:
    """Return the variables in `env` that are known to be harmless or match a `requested` name or glob.

    A variable that contains a URL with credentials is returned only if it is requested. `TESSERA_*` variables
    are never returned.
    """
    harmless = _any_of(HARMLESS_VARIABLES)
    wanted = _any_of(requested)
    return {
        name: value
        for name, value in env.items()
        if not name.startswith("TESSERA_")
        and (wanted.fullmatch(name) or (harmless.fullmatch(name) and not _URL_WITH_LOGIN.search(value)))
    }


def _any_of(globs: Sequence[str]) -> re.Pattern[str]:
    return re.compile("|".join(map(translate, globs)))
