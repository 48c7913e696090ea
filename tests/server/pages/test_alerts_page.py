"""The page for alerts."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from tests.monitoring.alerts.receiver import SECRET, Receiver
from tests.monitoring.alerts.rules import written
from tests.server.pages.ui_client import UiClient, parked
from tests.server.running import RunningService, serving

PAGE = "/admin/alerts"


def test_explains_the_setup_to_admins_only(
    service: RunningService, ui_client: Callable[..., UiClient]
) -> None:
    assert "tessera serve --alerts" in ui_client(service.admin).get(PAGE).text
    ui_client(service.key()).get(PAGE, 403)


@pytest.mark.costly
def test_shows_alerts_and_deliveries_without_secrets(tmp_path: Path) -> None:
    with closing(Receiver()) as desk:
        rules = written(tmp_path, '[[rules]]\nwhen = "question"\ntell = ["desk"]\n', desk=desk)
        with serving(tmp_path, "--alerts", rules) as service, closing(UiClient(service)) as ui:
            ui.sign_in(service.admin)
            parked(service, service.queue("q"), "Ship it?", title="Release 2.0", resume_within=600)
            alert = desk.wait(lambda message: message.type == "alert.opened").data
            assert alert["title"] == 'q: question about "Release 2.0"'
            assert " UTC. Answer with" in alert["text"]

            sent = ui.send(PAGE, f"{PAGE}/test").headers["location"]
            assert "desk accepted the test message" in ui.get(sent).text
            desk.status = 500
            page = ui.http.get(ui.send(PAGE, f"{PAGE}/test").headers["location"]).text
            for expected in ("did not reach", "Release 2.0", "reminder every 1 h", "Recent deliveries"):
                assert expected in page
            assert SECRET not in page
            assert desk.url not in page
            ui.send(PAGE, f"{PAGE}/{alert['alert_id']}/dismiss")
            assert "No alerts are open" in ui.get(PAGE).text
