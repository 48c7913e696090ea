"""The variables that Kubernetes sets for each Service, and Docker for each link, are not settings.

Their forms follow `pkg/kubelet/envvars/envvars.go` in Kubernetes and `daemon/links/links.go` in Moby.
"""

from __future__ import annotations

import pytest

from tessera.cli.common.environment import every_name, misspelt
from tessera.core import settings
from tessera.core.errors import InvalidRequest
from tests.cli.service_links import service_links


@pytest.mark.parametrize("protocol", ["tcp", "udp", "sctp"])
@pytest.mark.parametrize("address", ["127.0.0.9", "[::1]"])
def test_links_change_no_setting_and_cause_no_warning(protocol: str, address: str) -> None:
    env = service_links(protocol, address)
    assert {name for name in every_name() if f"TESSERA_{name}" in env} == {"PORT", "METRICS_PORT"}
    assert settings.from_environ(env) == settings.for_worker(env) == settings.Settings()
    assert settings.from_environ(env, port=9000).port == 9000
    assert list(misspelt(env)) == []


@pytest.mark.parametrize("value", ["http://localhost:80", "localhost:80", "eighty"])
def test_other_mistakes_are_still_reported(value: str) -> None:
    with pytest.raises(InvalidRequest, match="TESSERA_PORT"):
        settings.from_environ({"TESSERA_PORT": value})
