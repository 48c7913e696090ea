"""Read the service's settings from `TESSERA_*` environment variables."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Literal, TypeVar

import msgspec
from msgspec import Meta, Struct

from tessera.core.documents.decoding_errors import expected
from tessera.core.errors import InvalidRequest
from tessera.core.limits import CONTESTS_PER_CLAIM, LABEL_CHARS_MAX
from tessera.core.locations.store_urls import is_d1
from tessera.core.names import ENTITY_PATTERN, HOST_PATTERN, ORIGIN_PATTERN
from tessera.core.text.text_decoding import setting
from tessera.core.time_parsing import seconds

_PREFIX = "TESSERA_"
_REAP_SECONDS_D1 = 30.0  # the default on D1, where every run costs billed requests and row writes

Origin = Annotated[str, Meta(pattern=ORIGIN_PATTERN)]
Host = Annotated[str, Meta(pattern=HOST_PATTERN)]
_LISTS = ("cors_origins", "mcp_hosts")
_LINK_SCHEMES = ("tcp://", "udp://", "sctp://")


class Settings(Struct, frozen=True):
    """The service's settings. An unset or empty environment variable selects the default.

    Attributes:
        store: The store's file path or database URL (`postgresql://…`, `d1://…`). Commands other than
            `tessera serve` also accept the URL of a service.
        host: The address to listen on.
        port: The port to listen on; 0 picks a free one. An address such as `tcp://10.0.0.1:8787`, which
            Kubernetes sets for a Service named `tessera`, is ignored.
        edge_secret: A secret that your proxy must send in the header `x-edge-auth`.
        cors_origins: The web origins that may read responses.
        reap_seconds: How often expired leases and due retries are processed. Default: 5; 30 on D1.
        claims_per_minute: A rate limit on claims, per API key.
        max_pending_claims: How many claim requests can be waiting at a time. Further ones get status 429.
        claim_deadline_seconds: How long a claim is queued under load before it gets status 429.
        metrics_port: A port on 127.0.0.1 that serves `/metrics` without an API key. Workers read it too, and
            also serve `/healthz`.
        traces: Whether to emit an OpenTelemetry span for every operation. Needs the extra `otel`.
        mcp_tools: The tools at `/mcp`: `core` for working on tasks, or `all` to also enqueue and inspect.
        mcp_hosts: The host names that `/mcp` accepts, besides the service's own address.
        log: The format of the log. Workers read it too.
        log_requests: The requests to log. `errors` logs only responses with a 5xx status.
        alerts: The path of a file of alert rules.
    """

    store: str = "tessera.db"
    host: str = "127.0.0.1"
    port: Annotated[int, Meta(ge=0, le=65_535)] = 8787
    edge_secret: Annotated[str, Meta(min_length=8, max_length=LABEL_CHARS_MAX)] | None = None
    cors_origins: tuple[Origin, ...] = ()
    reap_seconds: Annotated[float, Meta(ge=0.1, le=60)] = 5.0
    claims_per_minute: Annotated[int, Meta(ge=1)] | None = None
    max_pending_claims: Annotated[int, Meta(ge=1, le=1_000_000)] = 10_000
    claim_deadline_seconds: Annotated[float, Meta(ge=0.1, le=60)] = 10.0
    metrics_port: Annotated[int, Meta(ge=0, le=65_535)] | None = None
    traces: Literal["off", "on"] = "off"
    mcp_tools: Literal["core", "all"] = "core"
    mcp_hosts: tuple[Host, ...] = ()
    log: Literal["text", "json"] = "text"
    log_requests: Literal["all", "errors"] = "all"
    alerts: str | None = None


class LogSettings(Struct, frozen=True):
    """Settings for auditable queues (`tessera lite`), which record task claims in an ordered log.

    Each agent that wants a task writes a message to the log, and the first message wins. Third parties can
    therefore verify who got the task. By default the log is kept in the store. The `hedera_*` settings and
    `lite_mirror` apply only if it is kept on the Hedera public ledger.

    Attributes:
        lite_log: Where the log is kept: in the store, or on Hedera.
        hedera_network: `testnet`, `mainnet`, `previewnet`, or a list of nodes: `account=host:port, …`.
        hedera_account: The account that pays the fees.
        hedera_key_file: The file with the account's private key.
        hedera_submit_key_file: The file with the key that may write to the log. Default: the account's key.
        hedera_fee_hbar_max: The maximum fee per message, in HBAR (Hedera's currency).
        lite_mirror: The URL of a mirror node (Hedera's read API). Default: the network's public mirror.
        lite_contests: How many tasks `tessera lite claim-next` tries to claim before it gives up.
    """

    lite_log: Literal["local", "hedera"] = "local"
    hedera_network: Annotated[str, Meta(min_length=1)] = "testnet"
    hedera_account: Annotated[str, Meta(pattern=ENTITY_PATTERN)] | None = None
    hedera_key_file: str | None = None
    hedera_submit_key_file: str | None = None
    hedera_fee_hbar_max: Annotated[float, Meta(gt=0, le=1_000)] = 1.0
    lite_mirror: str | None = None
    lite_contests: Annotated[int, Meta(ge=1, le=20)] = CONTESTS_PER_CLAIM


AnySettings = TypeVar("AnySettings", Settings, LogSettings)


def from_environ(environ: Mapping[str, str], **overrides: Any) -> Settings:
    """Read the service's settings from the environment. Keyword arguments that are not None take precedence.

    Raises `InvalidRequest` for an invalid value. The message names the variable but omits the value.
    """
    settings = _read(Settings, environ, overrides)
    is_set = overrides.get("reap_seconds") is not None or setting(environ.get(f"{_PREFIX}REAP_SECONDS", ""))
    if is_d1(settings.store) and not is_set:
        return msgspec.structs.replace(settings, reap_seconds=_REAP_SECONDS_D1)
    return settings


def for_worker(environ: Mapping[str, str]) -> Settings:
    """Read only the settings that also apply to workers: `log` and `metrics_port`."""
    return from_environ({name: environ.get(name, "") for name in ("TESSERA_LOG", "TESSERA_METRICS_PORT")})


def log_from_environ(environ: Mapping[str, str]) -> LogSettings:
    """Read the settings for auditable queues (`tessera lite`) from environment variables."""
    return _read(LogSettings, environ, {})


def is_service_link(name: str, value: str) -> bool:
    """Return True for a variable such as `TESSERA_PORT=tcp://10.0.0.1:8787`, which is not a setting.

    Kubernetes sets `NAME_PORT` for each Service in a pod's namespace, and Docker for each linked container.
    """
    return name.endswith("_PORT") and value.startswith(_LINK_SCHEMES)


def _read(model: type[AnySettings], environ: Mapping[str, str], overrides: dict[str, Any]) -> AnySettings:
    fields: dict[str, Any] = {}
    for name in model.__struct_fields__:
        variable = f"{_PREFIX}{name.upper()}"
        text = setting(environ.get(variable, ""))
        if text and not is_service_link(variable, text):
            fields[name] = _split_list(text) if name in _LISTS else _as_seconds(text, name)
        if overrides.get(name) is not None:
            fields[name] = overrides[name]
    for name, value in fields.items():
        try:
            msgspec.convert({name: value}, model, strict=False)
        except msgspec.ValidationError as error:
            reason, path = expected(error, model, of_text=True)
            place = f"item {int(path[len(name) + 1 : -1]) + 1}: " if name in _LISTS else ""
            raise InvalidRequest(f"{_PREFIX}{name.upper()}: {place}{reason}") from error
    return msgspec.convert(fields, model, strict=False)


def _as_seconds(text: str, name: str) -> str:
    """Convert a duration such as `30s` to seconds if `name` ends in `_seconds`. Otherwise return `text`."""
    if not name.endswith("_seconds"):
        return text
    try:
        return repr(seconds(text))
    except ValueError as error:
        raise InvalidRequest(f"{_PREFIX}{name.upper()}: {error}") from error


def _split_list(text: str) -> list[str]:
    return [word.strip() for word in text.split(",") if word.strip()]
