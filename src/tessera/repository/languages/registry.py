"""The languages that Tessera knows. In one directory, their commands run in this order."""

from __future__ import annotations

from importlib import import_module
from typing import Final

from tessera.repository.languages.language import Language

_NAMES: Final = ("python", "javascript", "rust", "go", "java", "ruby", "php", "c", "dotnet")
_MODULES: Final = [import_module(f".{name}", __package__) for name in _NAMES]
BY_MODULE: Final[dict[str, Language]] = {module.__name__: module.LANGUAGE for module in _MODULES}
LANGUAGES: Final = tuple(BY_MODULE.values())
BY_NAME: Final = {language.name: language for language in LANGUAGES}
