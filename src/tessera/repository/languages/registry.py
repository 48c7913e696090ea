"""The languages that Tessera knows. In one directory, their commands run in this order."""

from __future__ import annotations

from importlib import import_module
from typing import Final

from tessera.repository.languages.language import Language

_MODULES: Final = ("python", "javascript", "rust", "go", "java", "ruby", "php", "c", "dotnet")
LANGUAGES: Final[tuple[Language, ...]] = tuple(
    import_module(f"{__package__}.{name}").LANGUAGE for name in _MODULES
)
BY_NAME: Final = {language.name: language for language in LANGUAGES}
