"""The page that shows open alerts, the rules and channels, and recent deliveries."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tessera.access import grants
from tessera.core.errors import NotFound
from tessera.core.models import convert
from tessera.monitoring.alerts.models import AlertRef, Alerts, ListAlerts
from tessera.server.http.responses import Response
from tessera.server.pages.monitoring.attention import AttentionCache
from tessera.server.pages.page_request import PageActions, PageRequest, check_query, done, redirect
from tessera.server.pages.rendering import path_of

if TYPE_CHECKING:
    from tessera.monitoring.alerts.notifier import Notifier


class AlertPages:
    """Handlers for `/admin/alerts`. `notifier` is None if this service has no alert rules."""

    def __init__(self, actions: PageActions, attention: AttentionCache, notifier: Notifier | None) -> None:
        self._actions = actions
        self._attention = attention
        self._notifier = notifier

    async def show(self, request: PageRequest) -> Response:
        """Show the alerts page. This requires an admin key, because alerts span all queues."""
        check_query(request.fields, "after", "tested")
        grants.require_admin(request.caller)
        after = request.fields.get("after")
        params = convert({"after": after} if after else {}, ListAlerts)
        alerts: Alerts = await self._actions.read(request, "alerts", params)
        attempts = list(self._notifier.attempts) if self._notifier else []
        tests = [
            attempt
            for attempt in attempts
            if attempt.is_test and attempt.channel == request.fields.get("tested")
        ]
        return await self._attention.page(
            request,
            "alerts.html",
            found=alerts,
            rules=self._notifier.rules if self._notifier else None,
            channels=self._notifier.channel_states() if self._notifier else {},
            attempts=attempts,
            tested=tests[0] if tests else None,
        )

    async def test(self, request: PageRequest) -> Response:
        """Send a test message to one of the channels in the rules file."""
        await self._actions.read(request, self._actions.key_name_query, None)  # the key may have been revoked
        name = request.form_value("channel")
        if self._notifier is None or name not in self._notifier.rules.channels:
            raise NotFound("this alert channel does not exist; reload the page")
        await self._notifier.send_test(name)
        return redirect(path_of("admin", "alerts", tested=name))

    async def dismiss(self, request: PageRequest) -> Response:
        """Close an alert."""
        await self._actions.write(request, "dismiss_alert", convert(request.path_params, AlertRef))
        return done(request, "/admin/alerts", "Alert dismissed.")
