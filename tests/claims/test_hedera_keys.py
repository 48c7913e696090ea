"""The forms in which Hedera's portal and SDKs write private keys."""

from __future__ import annotations

from contextlib import closing

import pytest
from hiero_sdk_python import PrivateKey

from tessera.core.errors import Unavailable
from tessera.testing import World
from tests.claims.hedera_stand_in import Network
from tests.claims.on_network import done, log_of

pytestmark = pytest.mark.external


@pytest.mark.parametrize("algorithm", ["ed25519", "ecdsa"])
@pytest.mark.parametrize(
    "form", ["{raw}", "0x{raw}", "{algorithm}:{raw}", "{algorithm}:0x{raw}", "{der}", "0x{der}"]
)
def test_every_form_signs(network: Network, world: World, algorithm: str, form: str) -> None:
    def written(key: PrivateKey) -> str:
        return form.format(raw=key.to_string_raw(), der=key.to_string_der(), algorithm=algorithm)

    network.key = PrivateKey.generate(algorithm)
    network.submit_key = PrivateKey.generate(algorithm)
    key = written(network.key)
    with closing(log_of(network, world, key=key, submit_key=written(network.submit_key))) as log:
        assert done(log.append(network.add_topic(), b"x")).sequence_number == 1
    for submit_key in (None, key):
        with closing(log_of(network, world, key=key, submit_key=submit_key)) as log:
            assert done(log.append(done(log.make_topic()), b"x")).sequence_number == 1


def test_raw_keys_without_a_mirror(network: Network, world: World) -> None:
    network.mirror_status = 503
    network.key = PrivateKey.generate_ed25519()
    with closing(log_of(network, world)) as log:
        assert done(log.make_topic())

    network.key = PrivateKey.generate_ecdsa()
    with closing(log_of(network, world)) as log:
        with pytest.raises(Unavailable, match="write ecdsa: before"):
            done(log.make_topic())
        network.mirror_status = 200
        world.pass_seconds(1)
        assert done(log.make_topic())
