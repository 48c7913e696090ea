"""Open the ordered log that records which agent claimed a task first.

The log is kept in the store's own tables, or on Hedera, a public ledger that outsiders can audit.
`TESSERA_LITE_LOG` selects which.
"""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING

from tessera.core.runtime import Runtime
from tessera.lite.ordered_log import LazyLog, OrderedLog

if TYPE_CHECKING:
    from tessera.core.settings import LogSettings


def open_log(runtime: Runtime) -> OrderedLog:
    """Open the ordered log that `TESSERA_LITE_LOG` selects.

    Raises `InvalidRequest` if the log's settings are invalid.
    """
    settings = _settings()
    if settings.lite_log == "local":
        return open_local_log()
    from tessera.lite.open_log import log_of  # imported lazily: the local log does not need it

    return log_of(settings, runtime)


def open_local_log() -> OrderedLog:
    """Return the log of task claims that is kept in the store's own tables."""
    from tessera.lite.local_log import LOCAL  # imported lazily: ordinary claims do not need it

    return LOCAL


def lazy_log(runtime: Runtime) -> LazyLog:
    """Return a proxy that opens the configured log on first use."""
    return LazyLog(partial(open_log, runtime), _settings)


def _settings() -> LogSettings:
    from tessera.core.settings import log_from_environ

    return log_from_environ(os.environ)
