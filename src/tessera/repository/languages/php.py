"""PHP."""

from __future__ import annotations

from typing import Final

from tessera.repository.languages.language import Hosts, Language

LANGUAGE: Final = Language(
    name="PHP",
    manifests=r"composer\.json",
    sources=r"\.php$",
    programs="composer|php|phpunit|pest",
    hosts=Hosts(
        registries={"composer.json": ["repo.packagist.org"]},
        downloads={"composer.lock": r'"(?:dist|source)":\s*\{[^}]*'},
    ),
)
