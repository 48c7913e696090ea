"""The wrapper that revalidates the caller's API key before every operation."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from tessera.access import api_keys
from tessera.access.grants import Caller
from tessera.core.batch_outcomes import result_or_error
from tessera.core.models import Model
from tessera.core.runtime import Runtime
from tessera.storage.port import Transaction, Verb


class Guarded:
    """Wraps an operation, and checks the caller's API key before the operation runs.

    The check and the operation share one transaction. If the key is valid, `authorize` is called with
    the caller, and may reject it.

    Attributes:
        verb: The wrapped operation. The constructor's `many` is its batch version, if it has one.
        provisional: True if the operation may return before its writes reach the disk. Those writes
            can be lost in a crash, so nothing may rely on them until a later operation has committed.
        low_priority: True if other queued operations should run first.
        urgent: True if the operation is time-critical and should run before others.
    """

    def __init__(
        self,
        verb: Verb,
        many: Verb | None = None,
        *,
        authorize: Callable[[Caller], None] | None = None,
        provisional: bool = False,
        low_priority: bool = False,
        urgent: bool = False,
    ) -> None:
        self.verb = verb
        self._many = many
        self._authorize = authorize
        self.provisional = provisional
        self.low_priority = low_priority
        self.urgent = urgent
        self.__name__ = verb.__name__

    def __call__(self, tx: Transaction, runtime: Runtime, caller: Caller, request: Model) -> Any:
        self._check(tx, caller)
        return self.verb(tx, runtime, caller, request)

    def _check(self, tx: Transaction, caller: Caller) -> None:
        if caller.key_id is None:
            return
        api_keys.require_valid_key(tx, caller)
        if self._authorize is not None:
            self._authorize(caller)

    @property
    def for_many(self) -> Verb | None:
        """A function that runs many calls of the wrapped operation as one batch, or None if unsupported.

        The function takes a list of (caller, request) pairs and returns a result or an error object for each
        pair.
        """
        return None if self._many is None else self._run_many

    def _run_many(
        self, tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, Model]]
    ) -> list[Any]:
        assert self._many is not None
        callers = {caller.key_id: caller for caller, _ in requests}
        errors = {key_id: result_or_error(self._check, tx, caller) for key_id, caller in callers.items()}
        if not any(errors.values()):
            return list(self._many(tx, runtime, requests))
        authorized = [(caller, request) for caller, request in requests if errors[caller.key_id] is None]
        outcomes = iter(self._many(tx, runtime, authorized) if authorized else [])
        return [errors[caller.key_id] or next(outcomes) for caller, _ in requests]
