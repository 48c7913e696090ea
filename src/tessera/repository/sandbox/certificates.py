"""Find the certificate authorities that the user's settings name. They are public, so sandboxes get them."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from tessera.repository.sandbox import package_settings

AUTHORITY_VARIABLES: Final = ("NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE", "CODEX_CA_CERTIFICATE")
# A client's certificate proves the user's identity, so it is shared only on request.
CLIENT_CERTIFICATE_VARIABLES: Final = (
    "CLAUDE_CODE_CLIENT_CERT",
    "CLAUDE_CODE_CLIENT_KEY",
    "CLAUDE_CODE_CLIENT_KEY_PASSPHRASE",
)


def public_certificates(paths: Iterable[str]) -> list[Path]:
    """Return those of `paths` that are absolute and hold certificates, but no private key."""
    files = [Path(path) for path in map(os.path.expanduser, paths) if os.path.isabs(path)]
    texts = {file: package_settings.text_of(file) for file in files}
    return [file for file, text in texts.items() if "CERTIFICATE-----" in text and "PRIVATE KEY" not in text]


def trusted_certificates(env: Mapping[str, str], home: Path) -> list[Path]:
    """Return the certificates that the user's package managers are set to trust."""
    texts = map(package_settings.text_of, package_settings.in_home(env, home).values())
    return public_certificates(path for text in texts for path in package_settings._named_certificates(text))
