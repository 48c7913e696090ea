"""Lazy loggers. Most CLI commands log nothing, so `logging` is imported only on first use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from logging import Logger


class _LazyLogger:
    """A proxy for the standard logger with the given name."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, attribute: str) -> Any:
        import logging

        return getattr(logging.getLogger(self._name), attribute)


def logger(name: str) -> Logger:
    """Return a lazy equivalent of `logging.getLogger(name)`."""
    return cast("Logger", _LazyLogger(name))
