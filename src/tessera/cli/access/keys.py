"""The `tessera keys` and `tessera key-approvals` commands. A key's secret is never an argument."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.core.names import ALL

if TYPE_CHECKING:
    from tessera.library import Tessera

# Grant fields that `keys issue --json` repeats at the top level, where scripts expect them.
TOP_LEVEL_FIELDS: Final = ("key_id", "name", "queues", "kinds", "effect_classes", "scopes", "expires_at")
_SHARED_STORE: Final = (
    "warning: records, buckets, blobs and feeds are shared by all queues, so --queue does not limit this "
    "key's access to them. To keep such data apart, use separate stores."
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
    """Create an API key and print its secret, which is shown only once.

    \b
    Example:
      tessera keys issue --name build-team --queue builds --effect read --effect write-internal
      tessera keys issue --name support --scope view
    """
    issued = store.issue_key(**options.given(**body))
    grant = {name: getattr(issued.grant, name) for name in TOP_LEVEL_FIELDS}
    emit(issued, wire={"key": issued.key, "grant": issued.grant, **grant})
    _warn_about_unknown_queues(store, issued.grant.queues)
    if "store" in issued.grant.scopes and ALL not in issued.grant.queues:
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
