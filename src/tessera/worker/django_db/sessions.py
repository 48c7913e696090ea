"""Track whether the application still depends on the session behind one of Django's connections.

Django reconnects by itself, but a new session lacks the old one's cursors, locks, settings and temporary
tables. Whatever is not recognized as harmless therefore keeps the session until its attempt ends.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final
from weakref import WeakSet

from tessera.worker import activity

_ORDINARY: Final = re.compile(
    r"[\s(]*(select|insert|update|delete|with|begin|savepoint|release|rollback|set\s+local)\b", re.IGNORECASE
)
_LASTING: Final = re.compile(
    r"""advisory_lock | get_lock | set_config | \binto\s+temp
    | ;\s*\S                                             # a second statement
    | ^\s*select\s+(?!pg_|now\b)[\w."]+\s*\((?!.*\bfrom\b)  # a function that is called for its effect
    | ^\s*select\s+\*\s+from\s+[\w."]+\s*\(
    """,
    re.IGNORECASE | re.VERBOSE | re.DOTALL,
)


class Session:
    """Observes a connection as one of its execute wrappers.

    Attributes:
        owners: The handlers that may have left state in the session. None stands for all other code.
    """

    def __init__(self, connection: Any) -> None:
        self.owners: set[activity.Activity | None] = set()
        self._connection = connection
        self._cursors: WeakSet[Any] = WeakSet()
        self._references = 0  # to the driver's connection, from Django and from tracebacks
        self._unobserved: set[activity.Activity | None] = set()
        connection.execute_wrappers.insert(0, self)  # Django removes temporary wrappers from the end
        connection.create_cursor = partial(self._create_cursor, connection.create_cursor)

    @staticmethod
    def of(connection: Any) -> Session | None:
        """Return a connection's observer, or None if it was opened before the first attempt."""
        return next((each for each in connection.execute_wrappers if isinstance(each, Session)), None)

    def begin(self) -> None:
        """Note that the connection has a new session."""
        self.owners.clear()
        self._cursors.clear()
        self._references = sys.getrefcount(self._connection.connection)
        self._unobserved = {_current_handler()}

    @property
    def has_running_owner(self) -> bool:
        """True if a running handler may rely on state in the session."""
        return any(each and each.runner for each in self.owners | self._unobserved)

    @property
    def is_held(self) -> bool:
        """True if the application holds a cursor or the driver's connection, or has set the session up."""
        cursors = list(self._cursors)
        if None in self.owners or not all(getattr(each, "closed", False) for each in cursors):
            return True
        return sys.getrefcount(self._connection.connection) > self._references + len(cursors)

    def __call__(self, execute: Callable[..., Any], sql: object, *arguments: Any) -> Any:
        """Execute a statement, and note whether its effect may last for the session."""
        self._unobserved.clear()
        try:
            result = execute(sql, *arguments)
        except Exception:
            self._references = sys.getrefcount(self._connection.connection) - len(self._cursors)
            raise
        if not (isinstance(sql, str) and _ORDINARY.match(sql)) or _LASTING.search(sql):
            self.owners = {each for each in self.owners if each is None or each.runner}
            self.owners.add(_current_handler())
        return result

    def _create_cursor(self, create: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        cursor = create(*args, **kwargs)
        with suppress(TypeError):  # a driver may not support weak references
            self._cursors.add(cursor)
        self._unobserved = {_current_handler()}  # `callproc` and `copy` bypass the execute wrappers
        return cursor


def _current_handler() -> activity.Activity | None:
    running = activity.current.get()
    return running and (running.handler or running)
