"""Open the ordered log that records which agent claimed a task first.

The log is kept in the store's own tables, or on Hedera, a public ledger that outsiders can audit.
`TESSERA_LITE_LOG` selects which. Network connections are opened on first use.
"""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING, Final

from tessera.claims.ordered_log import LazyLog, OrderedLog
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime

if TYPE_CHECKING:
    from tessera.core.settings import LogSettings

PUBLIC_MIRRORS: Final = {
    "mainnet": "https://mainnet-public.mirrornode.hedera.com",
    "testnet": "https://testnet.mirrornode.hedera.com",
    "previewnet": "https://previewnet.mirrornode.hedera.com",
}


def open_log(runtime: Runtime) -> OrderedLog:
    """Open the log that records which agent claimed each task first.

    `TESSERA_LITE_LOG` selects the backend: Tessera's database or the public Hedera ledger. Raises
    `InvalidRequest` if the settings are invalid.
    """
    settings = _settings()
    if settings.lite_log == "local":
        return open_local_log()
    return _open_hedera_log(settings, runtime)


def open_local_log() -> OrderedLog:
    """Return the database-backed log that records which agent claimed each task first."""
    from tessera.claims.local_log import LOCAL  # imported lazily: ordinary claims do not need it

    return LOCAL


def lazy_log(runtime: Runtime) -> LazyLog:
    """Return the log that records which agent claimed each task first, without opening it yet."""
    return LazyLog(partial(open_log, runtime), _settings)


def _settings() -> LogSettings:
    from tessera.core.settings import log_from_environ

    return log_from_environ(os.environ)


def _open_hedera_log(settings: LogSettings, runtime: Runtime) -> OrderedLog:
    """Return an `OrderedLog` on the Hedera network that `settings` describes.

    Raises `InvalidRequest` if a required setting or Hedera's SDK is missing.
    """
    if settings.hedera_account is None or settings.hedera_key_file is None:
        raise InvalidRequest("a log on Hedera needs TESSERA_HEDERA_ACCOUNT and TESSERA_HEDERA_KEY_FILE")
    try:
        from tessera.claims.hedera_log import HederaLog
        from tessera.claims.hedera_mirror import Mirror
        from tessera.claims.hedera_network import Network, parse_network, read_key
    except ModuleNotFoundError as error:
        from tessera.core.system.install_hints import HOW_TO_GET_HEDERA

        raise InvalidRequest(f"TESSERA_LITE_LOG=hedera needs Hedera's SDK: {HOW_TO_GET_HEDERA}") from error
    nodes = parse_network(settings.hedera_network)
    mirror = settings.lite_mirror or PUBLIC_MIRRORS.get(settings.hedera_network)
    if mirror is None:
        raise InvalidRequest(
            "TESSERA_LITE_MIRROR: required for a private Hedera network: set it to the URL of the "
            "network's read API (mirror node)"
        )
    submit = settings.hedera_submit_key_file
    network = Network(
        nodes,
        settings.hedera_account,
        read_key(settings.hedera_key_file),
        submit_key=None if submit is None else read_key(submit),
        fee_hbar_max=settings.hedera_fee_hbar_max,
    )
    return HederaLog(network, Mirror(mirror), runtime)
