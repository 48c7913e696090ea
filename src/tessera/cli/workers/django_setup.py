"""Set Django up for an app's module, unless the module does so itself."""

from __future__ import annotations

import importlib
import os
import re
import sys
from collections.abc import Iterable
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import Final

from tessera.core.loggers import get_logger

log = get_logger("tessera")

_DJANGO_VARIABLE: Final = "DJANGO_SETTINGS_MODULE"
_DJANGO_DEFAULT: Final = re.compile(
    rf"""^[^#\n]*setdefault\(\s*["']{_DJANGO_VARIABLE}["'],\s*["']([\w.]+)["']""", re.MULTILINE
)


def _import_with_django(name: str, directories: Iterable[str]) -> ModuleType:
    """Import a module, and set up the Django project that the environment or a `manage.py` names.

    The module is tried first, because it may choose other settings or prepare their environment. So may
    its tasks, so `manage.py` counts only for a module that cannot be imported without it.
    """
    try:
        module = importlib.import_module(name)
    except Exception as error:
        if not _needs_django_setup(error):
            raise
        if not (settings := _django_settings(directories)):
            error.add_note(f"Set {_DJANGO_VARIABLE}, or run the command in the directory of manage.py.")
            raise
    else:
        if (
            not _django_is_loading()
            and (settings := os.environ.get(_DJANGO_VARIABLE))
            and find_spec("django")
        ):
            _try_django_setup(settings)  # the tasks may import their models when they run
        return module
    _set_up_django(settings)
    return importlib.import_module(name)


def _needs_django_setup(error: Exception) -> bool:
    errors = sys.modules.get("django.core.exceptions")
    if errors is None or _django_is_loading():
        return False
    return isinstance(error, errors.AppRegistryNotReady | errors.ImproperlyConfigured)


def _django_is_loading() -> bool:
    return "django.apps" in sys.modules and sys.modules["django.apps"].apps.loading


def _django_settings(directories: Iterable[str]) -> str | None:
    """Return the name of the settings module, or None if there is not exactly one."""
    if os.environ.get(_DJANGO_VARIABLE):
        return os.environ[_DJANGO_VARIABLE]
    scripts = filter(Path.is_file, (Path(directory, "manage.py") for directory in directories))
    found = {
        name for script in scripts for name in _DJANGO_DEFAULT.findall(script.read_text("utf-8", "replace"))
    }
    return found.pop() if len(found) == 1 else None


def _set_up_django(settings: str) -> None:
    import django

    os.environ[_DJANGO_VARIABLE] = settings
    django.setup()


def _try_django_setup(settings: str) -> None:
    try:
        _set_up_django(settings)
    except Exception as error:  # the tasks may not need Django
        log.warning("Could not set Django up with %s, so tasks cannot use its models: %s", settings, error)
