"""Release Django's database connections around attempts and steps, as Django does around requests.

Why: docs/decisions/durable.md#the-applications-connections
"""

from __future__ import annotations

import sys


def is_in_use() -> bool:
    """Return True if the application has loaded and configured Django's database layer."""
    if "django.db" not in sys.modules:
        return False
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return settings is not None and settings.configured


def release() -> None:
    """Release the idle connections of this thread and of the async ORM."""
    if is_in_use():
        from tessera.worker import django_connections

        django_connections.release()


def close() -> None:
    """Close the connections of this thread, which is about to end."""
    if is_in_use():
        from tessera.worker import django_connections

        django_connections.close()
