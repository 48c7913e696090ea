"""Open the ordered log that records which agent claimed a task first.

The log is kept in the store's own tables, or on Hedera, a public ledger that outsiders can audit.
`TESSERA_LITE_LOG` selects which.
"""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING

from tessera.claims.ordered_log import LazyLog, OrderedLog
from tessera.core.runtime import Runtime

if TYPE_CHECKING:
    from tessera.core.settings import LogSettings


def open_log(runtime: Runtime) -> OrderedLog:
    """Open the log that records which agent claimed each task first.

    `TESSERA_LITE_LOG` selects the backend: Tessera's database or the public Hedera ledger. Raises
    `InvalidRequest` if the settings are invalid.
    """
    settings = _settings()
    if settings.lite_log == "local":
        return open_local_log()
    from tessera.claims.open_log import _open_hedera_log  # imported lazily: the local log does not need it

    return _open_hedera_log(settings, runtime)


def open_local_log() -> OrderedLog:
    """Return the database-backed log that records which agent claimed each task first."""
    from tessera.claims.local_log import LOCAL  # imported lazily: ordinary claims do not need it

    return LOCAL


def lazy_log(runtime: Runtime) -> LazyLog:
    """Return the log that records which agent claimed each task first, without opening it yet."""
    return LazyLog(partial(open_log, runtime), _settings)


def _settings() -> LogSettings:
    from tessera.core.settings import log_from_environ

    return log_from_environ(os.environ)
