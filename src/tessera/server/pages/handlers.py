"""The base class for the handlers of pages that require a session."""

from __future__ import annotations

from tessera.server.pages.monitoring.attention import AttentionCache
from tessera.server.pages.monitoring.chart_data import Palette
from tessera.server.pages.page_request import PageActions
from tessera.server.pages.task_pages.bulk_changes import Changes


class Handlers:
    """A group of related page handlers, with the state that all pages share."""

    def __init__(
        self, actions: PageActions, attention_cache: AttentionCache, changes: Changes, palette: Palette
    ) -> None:
        self._actions = actions
        self._attention = attention_cache
        self._changes = changes
        self._palette = palette
