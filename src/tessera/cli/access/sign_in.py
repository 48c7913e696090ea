"""The `tessera sign-in` command."""

from __future__ import annotations

import click

from tessera.cli.common import options
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SIGN_IN_LINK_SECONDS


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
