"""The commands that grant access to a store: `keys`, `key-approvals` and `sign-in`.

A key's secret is never an argument, because other users of the machine can read a command's arguments.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SIGN_IN_LINK_SECONDS
from tessera.core.names import ALL
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

# Grant fields that `keys issue --json` repeats at the top level, where scripts expect them.
TOP_LEVEL_FIELDS: Final = ("key_id", "name", "queues", "kinds", "effect_classes", "scopes", "expires_at")
_SHARED_STORE: Final = (
    "warning: records, buckets, blobs and feeds are shared by all queues, so --queue does not limit this "
    "key's access to them. To keep such data apart, use separate stores."
)
_PUBLIC_STATUS: Final = (
    "note: the names and task counts of all queues are public: any key can read them, and /board and "
    "/v1/health show them without one. To require a key, run `tessera serve --no-public-status`."
)


@click.group()
def keys() -> None:
    """Issue, list and revoke API keys.

    \b
    Example:
      tessera keys issue --name build-team --queue builds --effect read --days 7
    """


@keys.command()
@click.option("--name", metavar="LABEL", help="A label for the key.")
@options.grant
@click.option("--approval", metavar="TOKEN", help="The approval token required for `--effect public`.")
@options.prints
@options.makes_store
def issue(store: Tessera, emit: Any, **body: Any) -> None:
    """Create an API key and print its secret once.

    --queue does not hide the names and task counts of other queues. Any key can read them, and so can
    visitors without a key, unless the service runs with `tessera serve --no-public-status`.

    \b
    Example:
      tessera keys issue --name build-team --queue builds --effect read --effect write-internal
      tessera keys issue --name support --scope view
    """
    issued = store.issue_key(**options.given(**body))
    grant = {name: getattr(issued.grant, name) for name in TOP_LEVEL_FIELDS}
    emit(issued, wire={"key": issued.key, "grant": issued.grant, **grant})
    _warn_about_unknown_queues(store, issued.grant.queues)
    if ALL not in issued.grant.queues:
        click.echo(_PUBLIC_STATUS, err=True)
        if "store" in issued.grant.scopes:
            click.echo(_SHARED_STORE, err=True)
    click.echo("Save this key now. Only its hash is stored, so it cannot be shown again.", err=True)


def _warn_about_unknown_queues(store: Tessera, queues: list[str]) -> None:
    """Warn if a new API key names a queue that does not exist.

    Such a key is valid, but the queue name is usually a typo.
    """
    known = {ALL, *(queue.name for queue in store.queues())}
    for name in queues:
        if name not in known:
            click.echo(f"warning: queue {name!r} does not exist yet; the key was issued anyway", err=True)


@keys.command("list")
@options.paged("key", "ID")
@options.prints
@options.takes_store
def list_(store: Tessera, emit: Any, **page: Any) -> None:
    """List API keys, oldest first, without their secrets.

    \b
    Example:
      tessera keys list --json
    """
    emit(store.keys_page(**page))


@keys.command()
@options.prints
@options.takes_store
def expiring(store: Tessera, emit: Any) -> None:
    """List the API keys in use that expire soon.

    Without an admin key, this checks only your own key.

    \b
    Example:
      tessera keys expiring --json
    """
    emit(store.expiring_keys())


@keys.command()
@click.argument("key_id", metavar="ID")
@options.prints
@options.takes_store
def revoke(store: Tessera, emit: Any, key_id: str) -> None:
    """Revoke an API key immediately.

    \b
    Example:
      tessera keys revoke k_0198c2
    """
    emit(store.revoke_key(key_id))


@click.group()
def key_approvals() -> None:
    """Authorize the creation of API keys that may publish or deploy.

    Such a key is created with `--effect public`, which allows tasks with publicly visible side effects.
    First, run `tessera key-approvals issue` to get a single-use token. Then pass the token to `tessera keys
    issue --approval`.

    `tessera approvals` is an alias. To approve an agent's branch, use `tessera review` instead.

    \b
    Example:
      tessera key-approvals issue --queue releases --effect public
    """


@key_approvals.command("issue")
@options.grant
@options.prints
@options.makes_store
def issue_approval(store: Tessera, emit: Any, **grant: Any) -> None:
    """Approve the creation of an API key that may publish or deploy.

    Prints a token to pass to `tessera keys issue --approval`. The token works once, expires after one hour,
    and is valid only for a key with exactly the permissions given here.

    \b
    Example:
      tessera key-approvals issue --queue releases --effect public
      tessera keys issue --queue releases --effect public --approval TOKEN
    """
    emit(store.issue_approval(**options.given(**grant)))


@click.command()
@click.argument("page", default="/")
@click.option("--url", "address", metavar="URL", help="The web UI's address. Default: that of the service.")
@click.option("--any-user", is_flag=True, help="Let another user of this machine open the link.")
@options.prints
@options.takes_url
def sign_in(url: str, emit: options.Body, page: str, address: str | None, any_user: bool) -> None:
    """Print a link that signs you in to the web UI as an admin.

    The link works once, expires after 10 minutes, and opens PAGE (a path such as /work). --store must name
    the store's file or database, not the URL of a service.

    \b
    Example:
      tessera sign-in
      tessera sign-in /work --url https://tessera.example.com
    """
    from tessera.access.sign_in import current_user, is_page, link
    from tessera.core.locations import service_address
    from tessera.core.locations.store_urls import is_service
    from tessera.opening import LocalTransport

    if is_service(url):
        raise InvalidRequest(
            "cannot create a sign-in link through a service URL: set --store to the store's file or database"
        )
    page = "/" + page.lstrip("/")
    if not is_page(page):
        raise InvalidRequest("PAGE must be a path of the web UI, such as /work or /admin/tasks")
    if address is not None and not is_service(address):
        raise InvalidRequest("--url must start with http:// or https://")
    with options.opened(url, None, makes=False) as store:
        address = address or service_address.find(url)
        if address is None:
            raise InvalidRequest(
                "found no running service for this store: start `tessera serve` or `tessera up`, "
                "or pass the web UI's address with --url"
            )
        assert isinstance(store.door, LocalTransport)
        token = store.door.sign_in_token(current_user(address, any_user=any_user))
    sign_in_url = link(address, token, page)
    options.report(emit, {"link": sign_in_url, "expires_in_seconds": SIGN_IN_LINK_SECONDS}, sign_in_url)


@view
def _render_grant(response: models.KeyGrant) -> Renderable:
    """Render one API key as a table."""
    return _render_keys(models.Keys([response], next=None))


@view
def _render_keys(response: models.Keys) -> Renderable:
    """Render API keys as a table."""
    rows = (
        (
            key.key_id,
            "revoked" if key.revoked_at else "issued",
            key.name,
            ", ".join(key.queues),
            ", ".join(key.kinds),
            ", ".join(key.effect_classes),
            ", ".join(key.scopes),
            key.workspace_id,
            moment(key.expires_at),
        )
        for key in response.keys
    )
    columns = "key, state, name, queues, kinds, effects, scopes, workspace, expires"
    return text_layout.table(columns, rows, none="No API keys. Create one: tessera keys issue --name NAME")


@view
def _render_issued(response: models.IssuedKey) -> Renderable:
    """Render a new API key's secret on its own line, followed by the key's permissions."""
    return Group(Text(response.key, "bold"), _render_grant(response.grant))


@view
def _render_approval(response: models.Approval) -> Renderable:
    """Render the single-use token printed by `tessera key-approvals issue`, and its expiry time."""
    return Group(Text(response.approval, "bold"), Text(f"Valid for one key until {response.expires_at}."))


@view
def _render_expiring(response: models.ExpiringKeys) -> Renderable:
    """Render a warning for each API key that expires soon."""
    return Text("\n".join(key.warning for key in response.keys) or "No API key in use expires soon.")
