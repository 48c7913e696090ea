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

from tessera import core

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
    *(".sdkman/candidates", ".cargo/bin", ".bun/bin", ".deno/bin", "go/bin"),
    *(".cache/ms-playwright", "Library/Caches/ms-playwright"),
    # The parents of these directories hold credentials.
    *(".gem/ruby", ".gem/jruby", ".local/share/gem/ruby", ".composer/vendor", ".config/composer/vendor"),
    *(".rvm", ".rubies", ".phpenv", ".phpbrew/php", ".jenv", ".jdks", "Library/Java/JavaVirtualMachines"),
    *(".local/bin", ".local/lib", ".local/pipx/venvs", ".local/pipx/shared", ".tool-versions"),
    *(".local/share/pipx/venvs", ".local/share/pipx/shared", ".local/share/pypoetry/venv"),
    *(".local/share/uv/python", ".local/share/uv/tools", ".local/share/mise", ".local/share/fnm"),
)
# Variables that name certificate authorities.
CERTIFICATES: Final = (
    *("SSL_CERT_FILE", "SSL_CERT_DIR", "NIX_SSL_CERT_FILE", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE"),
    *("NODE_EXTRA_CA_CERTS", "GIT_SSL_CAINFO", "PIP_CERT", "AWS_CA_BUNDLE", "CARGO_HTTP_CAINFO", "DENO_CERT"),
    *("COMPOSER_CAFILE", "BUNDLE_SSL_CA_CERT", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"),
    *("NPM_CONFIG_CAFILE", "npm_config_cafile"),
)
# Variables whose value is an installation or a file of certificates.
LOCATIONS: Final = (
    *("PYENV_ROOT", "RBENV_ROOT", "NVM_DIR", "VOLTA_HOME", "ASDF_DIR", "ASDF_DATA_DIR", "MISE_DATA_DIR"),
    *("RUSTUP_HOME", "GOROOT", "JAVA_HOME", "DOTNET_ROOT", "VIRTUAL_ENV", "CONDA_PREFIX"),
    *("HOMEBREW_PREFIX", "PLAYWRIGHT_BROWSERS_PATH", "DEVELOPER_DIR", "SDKROOT", "RUBY_ROOT", "MY_RUBY_HOME"),
    *("PHPENV_ROOT", "JENV_ROOT", "GRAALVM_HOME", "ANDROID_HOME", "ANDROID_SDK_ROOT"),
    *CERTIFICATES,
)
# These count only if they have a `bin`. Some users set them to ~/.m2 or ~/.gradle, which hold credentials.
_BUILD_TOOLS: Final = ("MAVEN_HOME", "M2_HOME", "GRADLE_HOME", "ANT_HOME")
# Variables that list where libraries are installed.
_LIBRARIES: Final = (
    *("CMAKE_PREFIX_PATH", "CMAKE_MODULE_PATH", "CMAKE_TOOLCHAIN_FILE", "PKG_CONFIG_PATH", "ACLOCAL_PATH"),
    *("CPATH", "C_INCLUDE_PATH", "CPLUS_INCLUDE_PATH", "LIBRARY_PATH", "LD_LIBRARY_PATH", "LIBCLANG_PATH"),
    *("PKG_CONFIG_LIBDIR", "BOOST_ROOT", "OPENSSL_DIR", "OPENSSL_ROOT_DIR", "GEM_PATH"),
)
_LIBRARY_DIRECTORIES: Final = ("include", "lib", "lib64", "share/cmake", "share/pkgconfig", "share/aclocal")
_ALTERNATIVES: Final = Path("/etc/alternatives")  # Debian's links from /usr/bin to a program anywhere
_XCODE_LINKS: Final = ("/private/var/select/developer_dir", "/private/var/db/xcode_select_link")
# These stay hidden if the user makes the home directory readable. Naming one under `read` reveals it.
CREDENTIALS: Final = (
    *(".ssh", ".gnupg", ".netrc", ".git-credentials", ".aws", ".azure", ".kube", ".docker", ".pgpass"),
    *(".config/gcloud", ".config/gh", ".config/glab-cli", ".config/tea", ".config/git/credentials"),
    *(".npmrc", ".pypirc", ".cargo/credentials", ".cargo/credentials.toml", ".local/share/keyrings"),
    *(".claude.json", "Library/Keychains", ".gem/credentials", ".local/share/gem/credentials"),
    *(".bundle/config", ".composer/auth.json", ".config/composer/auth.json"),
    *(".m2/settings.xml", ".m2/settings-security.xml", ".gradle/gradle.properties"),
)
_PREFIX_SIGNS: Final = ("lib", "libexec", "pyvenv.cfg", "conda-meta", "specifications", "autoload.php")
_SYSTEM_PROGRAMS: Final = ("/usr/bin", "/usr/sbin", "/bin", "/sbin")
# Variables that name a writable directory, such as GOPATH, are left out so that tools use the private home.
HARMLESS_VARIABLES: Final = (
    *("PATH", "PWD", "USER", "LOGNAME", "SHELL", "TZ", "LANG", "LANGUAGE", "LC_*", "LOCALE_ARCHIVE", "CI"),
    *("TERM", "COLORTERM", "NO_COLOR", "FORCE_COLOR", "SOURCE_DATE_EPOCH"),
    *("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"),
    *("GIT_AUTHOR_*", "GIT_COMMITTER_*", "GIT_CEILING_DIRECTORIES"),
    *("CC", "CXX", "CFLAGS", "CXXFLAGS", "CPPFLAGS", "LDFLAGS", "AR", "MACOSX_DEPLOYMENT_TARGET"),
    *("CMAKE_GENERATOR", "CMAKE_BUILD_PARALLEL_LEVEL", "PHP_INI_SCAN_DIR"),
    *("RBENV_VERSION", "PHPENV_VERSION", "JENV_VERSION", "ASDF_*_VERSION"),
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
    *_BUILD_TOOLS,
    *_LIBRARIES,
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
    named += [env[name] for name in _BUILD_TOOLS if name in env and os.path.isdir(f"{env[name]}/bin")]
    listed = [path for name in _LIBRARIES for path in env.get(name, "").split(os.pathsep)]
    paths = _find(_outside(named, state), home)
    libraries = [path for entry in _outside(listed, state) for path in _of_library(entry, home)]
    xcodes = _xcodes(_outside([env.get("DEVELOPER_DIR", ""), *_XCODE_LINKS], state))
    return [path for path in (*paths, *libraries, *xcodes) if not home.is_relative_to(path)]


def is_system(path: Path) -> bool:
    """Return True if `path` is in a directory that every sandbox can read, such as /usr."""
    return any(map(path.is_relative_to, SYSTEM))


def _outside(paths: Sequence[str], state: Sequence[Path]) -> tuple[Path, ...]:
    absolute = (Path(path) for path in paths if os.path.isabs(path))
    return tuple(path for path in absolute if not any(map(path.is_relative_to, state)))


def _of_library(entry: Path, home: Path) -> list[Path]:
    """Return what a sandbox must read for an entry of a variable such as `CMAKE_PREFIX_PATH`."""
    entry = Path(os.path.normpath(entry))
    if entry.name == "pkgconfig":  # its files name the headers and libraries of their prefix
        kinds = (parent for parent in entry.parents[:2] if parent.name in ("lib", "lib64", "share"))
        entry = next((kind.parent for kind in kinds), entry)
    # A check must not find what the user has built in a checkout.
    below_home = (path for path in (entry, *entry.parents) if not home.is_relative_to(path))
    if any(os.path.lexists(path / ".git") for path in below_home):
        return []
    is_general = home.is_relative_to(entry) or entry == home / ".local" or entry.parent == Path("/")
    paths = [entry / name for name in _LIBRARY_DIRECTORIES] if is_general else [entry]
    return list(filter(os.path.exists, paths))


def _xcodes(developer_directories: Sequence[Path]) -> list[Path]:
    """Return the applications, such as `Xcode-beta.app`, from which Apple's tools load their frameworks."""
    real = [path.resolve() for path in developer_directories if os.path.exists(path)]
    return [each for path in real for each in (path, *path.parents) if each.suffix == ".app"]


def gem_variables(env: Mapping[str, str], private_home: Path) -> dict[str, str]:
    """Return the variables with which Ruby reads the user's `GEM_HOME`, and installs in the private home."""
    if not env.get("GEM_HOME"):
        return {}
    sources = [env["GEM_HOME"], env.get("GEM_PATH", "")]  # an empty last entry stands for the defaults
    return {"GEM_HOME": str(private_home / ".installed-gems"), "GEM_PATH": os.pathsep.join(sources)}


@cache
def _find(named: tuple[Path, ...], home: Path) -> list[Path]:
    paths = [*map(Path, (*SYSTEM, sys.prefix, sys.base_prefix)), Path(core.__file__).parents[1]]
    paths += [home / name for name in IN_HOME]
    for link in _links_in(_ALTERNATIVES):
        paths += [] if is_system(link.resolve()) else of_program(link, home)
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
