"""Choose which of the worker's environment variables are passed into the sandbox."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from fnmatch import translate
from typing import Final

from tessera.repository.sandbox import toolchains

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
    *toolchains.LOCATIONS,
)
_URL_WITH_LOGIN: Final = re.compile(r"://[^/\s]*@")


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
