"""Claims while the mirror node fails. Most open the store again, and so share no memory, like commands."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from email.utils import formatdate
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.claims.hedera_mirror import Mirror
from tessera.core.errors import Unavailable
from tessera.testing import World
from tests.claims.hedera_stand_in import Network
from tests.claims.on_network import settings
from tests.claims.workspace_helpers import claims, fresh, put, set_up_workspace

pytestmark = pytest.mark.external


Opener = Callable[[], tessera.Tessera]


@pytest.fixture
def engine() -> str:
    return "sqlite"


@pytest.fixture
def opener(
    network: Network,
    tmp_path: Path,
    world: World,
    monkeypatch: pytest.MonkeyPatch,
    engine: str,
    request: pytest.FixtureRequest,
) -> Opener:
    """A function that opens a store with two tasks."""
    settings(network, tmp_path, monkeypatch)
    url = request.getfixturevalue("dsn") if engine == "postgres" else tmp_path / "store.db"
    opener = partial(tessera.open, url, runtime=world.runtime())
    with opener() as store:
        set_up_workspace(store, topic_id=network.add_topic())
        put(store)
        put(store)
    return opener


def claim(opener: Opener, key: str | None = None) -> Any:
    with opener() as store:
        return outcome(store, key)


def outcome(store: tessera.Tessera, key: str | None = None) -> Any:
    try:
        return store.claim_next("drafts", "agt_ann", key or fresh())
    except Unavailable as error:
        return error


def recover(opener: Opener) -> tuple[int, int]:
    with opener() as store:
        recovered = store.recover_claims()
    return recovered.claimed, recovered.void


def test_the_mirrors_refusal_is_quoted(network: Network) -> None:
    with closing(Mirror(f"{network.mirror_url}/api/v1/")) as mirror:
        assert mirror.messages("0.0.9") == []
        with pytest.raises(Unavailable, match=r"HTTP 400 .*Invalid parameter: sequencenumber"):
            mirror.messages("0.0.9", after=-1)
        network.mirror_status = 404
        with pytest.raises(Unavailable, match="HTTP 404"):
            mirror.messages("0.0.9")


@pytest.mark.parametrize("status", [400, 404, 429, 503])
def test_a_failing_mirror_costs_nothing(opener: Opener, network: Network, world: World, status: int) -> None:
    network.mirror_status = status
    for error in (claim(opener, "same"), claim(opener, "same"), claim(opener)):
        assert f"mirror node returned HTTP {status}" in error.detail
        assert error.definite
    assert (network.submits, network.reads) == (0, 1)

    network.mirror_status = 200
    world.pass_seconds(1)
    assert claim(opener, "same").fencing_token == 1


def test_the_backoff_grows_until_a_success(opener: Opener, network: Network, world: World) -> None:
    for delays in ([1, 2, 4, 8, 16, 30, 30], [1]):
        network.mirror_status = 500
        for seconds in delays:
            assert claim(opener).retry_after == seconds
            world.pass_seconds(seconds)
        network.mirror_status = 200
        assert claim(opener).status == "claimed"


@pytest.mark.parametrize("as_date", [False, True])
def test_retry_after_is_honoured(opener: Opener, network: Network, world: World, as_date: bool) -> None:
    date = formatdate(world.runtime().now_us() // 1_000_000 + 120, usegmt=True)
    network.mirror_status = 429
    network.retry_after = date if as_date else "120"
    assert claim(opener).retry_after == 120
    network.behave()
    world.pass_seconds(119)
    assert (claim(opener).retry_after, network.reads) == (1, 0)
    world.pass_seconds(1)
    assert claim(opener).status == "claimed"


def test_a_wrong_url_pauses_no_other_mirror(
    opener: Opener, network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TESSERA_LITE_MIRROR", f"{network.mirror_url}/wrong")
    assert "HTTP 404" in claim(opener).detail
    monkeypatch.setenv("TESSERA_LITE_MIRROR", network.mirror_url)
    assert (claim(opener).status, network.submits) == ("claimed", 1)


def test_concurrent_claims_share_a_pause(opener: Opener, network: Network) -> None:
    network.mirror_status = 429
    with opener() as store, ThreadPoolExecutor(4) as threads:
        assert {error.retry_after for error in threads.map(outcome, [store] * 24)} == {1}
        assert list(claims(store)) == []
    assert network.submits == 0
    assert network.reads <= 4


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_a_paid_claim_survives_an_outage(
    opener: Opener, network: Network, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    take = network.take

    def take_and_fail(request: Any) -> int:
        network.mirror_status = 502
        return take(request)

    monkeypatch.setattr(network, "take", take_and_fail)
    error = claim(opener, "paid")
    assert "HTTP 502" in error.detail
    assert not error.definite
    assert claim(opener).definite
    assert network.reads < 10

    network.mirror_status = 200
    world.pass_seconds(60)
    assert recover(opener) == (1, 0)
    assert (claim(opener, "paid").status, network.submits) == ("claimed", 1)


def test_a_stalled_mirror_costs_one_message(opener: Opener, network: Network, world: World) -> None:
    network.shown = 0
    for key in ("paid", "second", "third"):
        assert "mirror node has not shown" in claim(opener, key).detail
        world.pass_seconds(600)
        assert recover(opener) == (0, 0)
    assert network.submits == 1

    network.behave()
    assert recover(opener) == (1, 0)
    assert [claim(opener, key).status for key in ("paid", "second")] == ["claimed", "claimed"]


def test_another_networks_mirror_costs_one_message(
    opener: Opener, network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = network.rows
    other = {"message": "eA==", "running_hash": "A" * 64}
    monkeypatch.setattr(network, "rows", lambda topic_id: [row | other for row in rows(topic_id)])
    for _ in range(2):
        assert "the same network" in claim(opener).detail
    assert network.submits == 1
