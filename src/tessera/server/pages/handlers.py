"""The base class for the handlers of web UI pages that require a signed-in user."""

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
        self._actions = actions  # runs the store's operations as the user
        self._attention = attention_cache  # renders pages, with a summary of what needs attention
        self._changes = changes  # runs bulk changes of tasks
        self._palette = palette  # the colours of charts
