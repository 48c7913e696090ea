"""Find the mirrors and CA certificates in the user's package manager settings, for use in a sandbox.

The files may also hold credentials, so only the settings that are known to be harmless are copied.
Certificate authorities are public, so a sandbox may read them.
"""

from __future__ import annotations

import json
import os
import re
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from xml.etree.ElementTree import Element, ParseError, tostring

import yaml
from defusedxml import ElementTree

from tessera.agent_programs.record import table

MAVEN: Final = ".m2/settings.xml"
# Relative to the home directory, each with the variable that moves it.
IN_HOME: Final = {
    ".npmrc": "NPM_CONFIG_USERCONFIG",
    ".config/pnpm/rc": "",
    ".yarnrc": "",
    ".yarnrc.yml": "",
    ".bunfig.toml": "",
    ".config/pip/pip.conf": "PIP_CONFIG_FILE",
    ".pip/pip.conf": "",
    "Library/Application Support/pip/pip.conf": "",
    ".config/uv/uv.toml": "UV_CONFIG_FILE",
    ".cargo/config.toml": "",
    ".config/go/env": "GOENV",
    "Library/Application Support/go/env": "",
    MAVEN: "",
}
_CERTIFICATE_KEYS: Final = "cert|cafile|cainfo|httpsCaFilePath"
_HARMLESS_KEY: Final = re.compile(
    r"(@[\w.-]+:)?registry|npmRegistryServer|strict-ssl|unsafeHttpWhitelist|GOPROXY|GOSUMDB|GONOSUMDB|GOPRIVATE"
    r"|(extra[-_])?index([-_]url)?|find[-_]links|trusted[-_]host|allow-insecure-host|native-tls|index-strategy"
    rf"|python-install-mirror|url|name|default|explicit|replace-with|{_CERTIFICATE_KEYS}"
    r"|legacy-peer-deps|strict-peer-dependencies|auto-install-peers|node-linker|manage-package-manager-versions"
)
# Maven keeps logins in `servers`, in a proxy's `username` and `password`, and in a profile's `properties`.
_HARMLESS_ELEMENT: Final = re.compile(
    r"mirrors?|mirrorOf|blocked|(pluginR|r)epositor(y|ies)|id|name|url|layout|releases|snapshots|enabled"
    r"|(update|checksum)Policy|(activeP|p)rofiles?|activation|activeByDefault|jdk|pluginGroups?"
    r"|prox(y|ies)|active|protocol|host|port|nonProxyHosts"
)
_ASSIGNMENT: Final = re.compile(r"""["']?(?P<key>(?:@[\w.-]+:)?[^\s=:"']+)["']?\s*[=:\s]\s*(?P<value>.*)""")
_URL: Final = re.compile(r"""(?P<scheme>https?://)(?:[^/\s"']*@)?(?P<rest>[^\s"',|]+)""")
# Some registries take a token as a query, or as a part of the path. Unlike the name of an organization or a
# repository, a token keeps changing between digits, lower case and upper case.
_CHANGE: Final = r"[A-Za-z]\d|\d[A-Za-z]|[a-z][A-Z]"
_TOKEN: Final = re.compile(rf"\?.*|/(?=[^/?]{{16}})(?=(?>[^/?]*?(?:{_CHANGE})){{4}})[^/?]*")
_CREDENTIAL: Final = re.compile(r"(?im)^[^#;\n]*(_auth|token|password|npmAuth|://[^/\s]*@)")
AUTHORITY_VARIABLES: Final = ("NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE", "CODEX_CA_CERTIFICATE")
# A client's certificate proves the user's identity, so it is shared only on request.
CLIENT_CERTIFICATE_VARIABLES: Final = (
    "CLAUDE_CODE_CLIENT_CERT",
    "CLAUDE_CODE_CLIENT_KEY",
    "CLAUDE_CODE_CLIENT_KEY_PASSPHRASE",
)


def in_home(env: Mapping[str, str], home: Path) -> dict[str, Path]:
    """Return the user's settings files that exist, by their default path in the home directory."""
    files = {}
    for name, variable in IN_HOME.items():
        path = home / name
        if name.startswith(".config/") and env.get("XDG_CONFIG_HOME"):
            path = Path(env["XDG_CONFIG_HOME"], name.removeprefix(".config/"))
        elif name.startswith(".cargo/") and env.get("CARGO_HOME"):
            path = Path(env["CARGO_HOME"], name.removeprefix(".cargo/"))
        path = Path(env.get(variable) or env.get(variable.lower()) or path)
        if text_of(path):
            files[name] = path
    return files


def harmless_part(name: str, text: str) -> str:
    """Return the settings in `text` for what to install, without credentials. `name` gives the format."""
    with suppress(ValueError, yaml.YAMLError, RecursionError):
        if name.endswith(".toml"):
            settings = _pruned(tomllib.loads(text))
            sources = table(settings, "source")  # Cargo's; one that names a directory has been dropped
            for source in map(table, sources.values()):
                if source.get("replace-with") not in (*sources, *table(settings, "registries")):
                    source.pop("replace-with", None)
            return "".join(f"{pair}\n" for pair in _toml_pairs(settings))
        if name.endswith((".yml", ".yaml")):
            document = yaml.safe_load(text)
            return yaml.safe_dump(_pruned(document)) if isinstance(document, dict) else ""
        if name.endswith(".xml"):
            root = _pruned_element(parse_xml(text))
            return tostring(root, encoding="unicode") if len(root) else ""
        return "".join(f"{line}\n" for line in _harmless_lines(text))
    return ""


def parse_xml(text: str) -> Element:
    """Parse Maven's settings, without their namespace. Invalid text counts as empty."""
    try:
        root: Element = ElementTree.fromstring(text.strip())
    except (ParseError, ValueError):
        return Element("settings")
    root.attrib.clear()
    for element in root.iter():
        element.tag = element.tag.rpartition("}")[2]
    return root


def has_credentials(file: Path) -> bool:
    """Return True if a settings file seems to hold a login, which its copy in a sandbox lacks."""
    text = text_of(file)
    return bool(_CREDENTIAL.search(text)) or _without_credentials(text) != text


def _named_certificates(text: str) -> list[str]:
    """Return the paths of the CA certificates that a settings file names."""
    return re.findall(rf"""(?m)^\s*(?:{_CERTIFICATE_KEYS})\s*[=:\s]\s*["']?([^"'\n]*[^"'\s])""", text)


def text_of(file: Path) -> str:
    """Return the text of a regular file, or nothing if it cannot be read."""
    with suppress(OSError):
        return file.read_text("utf-8-sig", errors="replace") if file.is_file() else ""
    return ""


def _harmless_lines(text: str) -> Iterator[str]:
    """Yield the section headers and the harmless settings of an INI-like file, without credentials."""
    is_kept = False
    for line in text.splitlines():
        content = line.strip()
        if not content or content.startswith(("#", ";")):
            continue
        assignment = _ASSIGNMENT.match(content)
        if content.startswith("["):
            yield content
            is_kept = False
        elif line[0].isspace() and not re.match(r"[^\s?]+\s*=|\S+\s+\S", content):  # it continues a value
            yield from [_without_credentials(line)] if is_kept else []
        else:
            is_kept = bool(assignment and _HARMLESS_KEY.fullmatch(assignment["key"]))
            yield from [_without_credentials(content)] if is_kept else []


def _pruned(settings: dict[Any, Any]) -> dict[str, Any]:
    """Return parsed settings with only the harmless keys, and without credentials in their values."""
    kept = {}
    for key, value in settings.items():
        if isinstance(value, dict) or _HARMLESS_KEY.fullmatch(str(key)):
            kept[str(key)] = _cleaned(value)
    return {key: value for key, value in kept.items() if value != {} and key != "env"}


def _pruned_element(element: Element) -> Element:
    """Return a copy with only the harmless elements, and without credentials in their text."""
    copy = Element(element.tag)
    copy.text = f" {_without_credentials(element.text or '').strip()} "  # a space ends a URL
    copy.extend(_pruned_element(child) for child in element if _HARMLESS_ELEMENT.fullmatch(child.tag))
    return copy


def _cleaned(value: Any) -> Any:
    if isinstance(value, dict):
        return _pruned(value)
    if isinstance(value, list):
        return [_cleaned(each) for each in value]
    return value if isinstance(value, bool) else _without_credentials(str(value))


def _without_credentials(text: str) -> str:
    """Remove logins from URLs. A URL itself stays, or a public package could replace a private one."""
    return _URL.sub(lambda url: url["scheme"] + _TOKEN.sub("", url["rest"]), text)


def _toml_pairs(settings: dict[str, Any]) -> list[str]:
    return [f"{json.dumps(key)} = {_toml_value(value)}" for key, value in settings.items()]


def _toml_value(value: Any) -> str:
    if isinstance(value, dict):
        return f"{{{', '.join(_toml_pairs(value))}}}"
    return f"[{', '.join(map(_toml_value, value))}]" if isinstance(value, list) else json.dumps(value)


def public_certificates(paths: Iterable[str]) -> list[Path]:
    """Return those of `paths` that are absolute and hold certificates, but no private key."""
    files = [Path(path) for path in map(os.path.expanduser, paths) if os.path.isabs(path)]
    texts = {file: text_of(file) for file in files}
    return [file for file, text in texts.items() if "CERTIFICATE-----" in text and "PRIVATE KEY" not in text]


def trusted_certificates(env: Mapping[str, str], home: Path) -> list[Path]:
    """Return the certificates that the user's package managers are set to trust."""
    texts = map(text_of, in_home(env, home).values())
    return public_certificates(path for text in texts for path in _named_certificates(text))
