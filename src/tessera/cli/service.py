"""`tessera serve`, which serves a store over HTTP, and `tessera openapi`, which describes that API."""

from __future__ import annotations

import sys
from typing import Any

import click

from tessera.cli.common import new_stores, started_agents
from tessera.core.errors import InvalidRequest


@click.command()
@click.option(
    "--store",
    metavar="URL",
    help="Store to serve: a file, postgresql://… or d1://…  [env var: TESSERA_STORE; default: ./tessera.db]",
)
@click.option(
    "--host", metavar="ADDRESS", help="Address to listen on.  [env var: TESSERA_HOST; default: 127.0.0.1]"
)
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    metavar="N",
    help="Port to listen on; 0 picks a free port.  [env var: TESSERA_PORT; default: 8787]",
)
@click.option(
    "--no-public-status",
    is_flag=True,
    help="Require an API key for /board and /v1/health.  [env var: TESSERA_PUBLIC_STATUS=off]",
)
@click.option("--port-fallback", is_flag=True, help="Pick a free port if the port is in use.")
@click.option("--tls-cert", metavar="FILE", help="Serve HTTPS with this certificate (PEM).")
@click.option("--tls-key", metavar="FILE", help="Private key for --tls-cert (PEM).")
@click.option(
    "--alerts",
    metavar="FILE",
    help="Send alerts according to the rules in this file.  [env var: TESSERA_ALERTS]",
)
@click.option("--insecure", is_flag=True, help="Listen on the network without TLS or TESSERA_EDGE_SECRET.")
@click.option("--link-only", is_flag=True, help="In a terminal, print the sign-in link without the URL.")
def serve(
    tls_cert: str | None,
    tls_key: str | None,
    insecure: bool,
    port_fallback: bool,
    link_only: bool,
    no_public_status: bool,
    **settings: Any,
) -> None:
    """Serve the web UI, HTTP API and MCP endpoint.

    Prints the URL once it is ready, logs to stderr, and runs until SIGTERM or Ctrl-C. In a terminal, it
    also prints a single-use link that signs you in to the web UI; `tessera sign-in` prints another.

    In a repository that was set up with `tessera team`, it serves the team's store. A decision in the web
    UI restarts the team's agents, unless you have stopped them with `tessera down`.

    Anyone who can reach the service sees the names and task counts of all queues, at /board and /v1/health,
    unless you pass --no-public-status. Any API key can still read them. The probes /healthz and /readyz never
    need a key.

    \b
    Example:
      tessera serve
      tessera serve --host 0.0.0.0 --tls-cert fullchain.pem --tls-key privkey.pem

    \b
    Environment variables, with their defaults in parentheses:
      TESSERA_EDGE_SECRET             secret that a proxy must send as x-edge-auth
      TESSERA_CORS_ORIGINS            allowed web origins, comma-separated
      TESSERA_REAP_SECONDS            interval for expiring leases (5; 30 on D1)
      TESSERA_MAX_PENDING_CLAIMS      claims that may wait (10000)
      TESSERA_CLAIM_DEADLINE_SECONDS  how long a claim may queue under load (10)
      TESSERA_CLAIMS_PER_MINUTE       rate limit per API key (off)
      TESSERA_METRICS_PORT            loopback port for /metrics without a key
      TESSERA_TRACES                  OpenTelemetry tracing: off or on (off)
      TESSERA_MCP_TOOLS               MCP tools to offer: core or all (core)
      TESSERA_MCP_HOSTS               extra host names allowed for /mcp
      TESSERA_LOG                     log format: text or json (text)
      TESSERA_LOG_REQUESTS            requests to log: all or errors (all)
    """
    from tessera.cli.wake.metrics import wake_gauges
    from tessera.core.locations.store_urls import resolve_store_url
    from tessera.server import entry_points
    from tessera.team.joined import mail_recipients

    if (tls_cert is None) != (tls_key is None):
        raise InvalidRequest("--tls-cert and --tls-key must be used together")
    files = None if tls_cert is None or tls_key is None else (tls_cert, tls_key)
    is_terminal = sys.stdout.isatty()  # anything else may be a log, which must not get a sign-in link
    click.get_current_context().with_resource(new_stores.reported(in_log=True))
    watch = started_agents.Watch(resolve_store_url(settings["store"]))
    click.get_current_context().with_resource(watch)
    entry_points.serve(
        started=(lambda _: None) if link_only and is_terminal else click.echo,
        tls=files,
        insecure=insecure,
        port_fallback=port_fallback,
        public_status=not no_public_status,
        beside=[wake_gauges],
        show_link=_show_link if is_terminal else None,
        user_mail=mail_recipients.unread_by_user_or_nothing,
        team_stalls=watch.stalls,
        **settings,
    )


def _show_link(link: str) -> None:
    heading = click.style("Open the web UI with this link", bold=True)
    click.echo(f"{heading} (works once, for 10 minutes; `tessera sign-in` prints another):\n  {link}")


@click.command()
def openapi() -> None:
    """Print the OpenAPI 3.1 description of the HTTP API as JSON.

    A running service also serves it at /openapi.json, and as a web page at /docs.

    \b
    Example:
      tessera openapi > openapi.json
    """
    from tessera.server.openapi import document

    click.echo(document.text(), nl=False)
