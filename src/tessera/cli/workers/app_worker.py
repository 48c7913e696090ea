"""`tessera work MODULE:APP`: run the tasks of a Python app."""

from __future__ import annotations

import os
from typing import Final

import click
from click.core import ParameterSource

from tessera.cli.common import new_stores, options
from tessera.cli.workers.apps import load_app
from tessera.cli.workers.reporter import TerminalReporter
from tessera.core.runtime import Runtime
from tessera.durable.app import PARALLEL_DEFAULT
from tessera.worker import Unfit, monitoring, outages
from tessera.worker.command_handler import run_worker
from tessera.worker.reports import log
from tessera.worker.worker import Shutdown

_CLAIM_OPTIONS: Final = {"queue", "app_queues", "worker", "effect_classes", "parallel", "poll_seconds"}
_APPLICABLE: Final = _CLAIM_OPTIONS | {
    "addresses",
    "command",
    "once",
    "drain",
    "quiet",
    "url",
    "key_file",
    "grace",
    "processes",
}


def work_on_app(address: str, queues: tuple[str, ...], runtime: Runtime) -> None:
    """Load the Python app at `address` and run a worker for it, using the options of `tessera work`."""
    ctx = click.get_current_context()
    params = ctx.params
    given = {name for name in params if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE}
    for param in ctx.command.params:
        if param.name in given - _APPLICABLE:
            raise click.UsageError(f"{param.opts[0]} does not apply to a Python app")
    url = params["url"] if "url" in given or ctx.find_root().params.get("store") else None
    if url is not None:  # for code that opens the default store itself
        os.environ["TESSERA_STORE"] = url
    with new_stores.reported(in_log=True):  # importing the app may open its store
        app = load_app(address)
    reporter = TerminalReporter(params["quiet"], log.log)
    if not log.hasHandlers():
        ctx.with_resource(monitoring.log_to_stderr())
    monitoring.start()
    served = queues or app.queues
    parallel = params["parallel"] if "parallel" in given else PARALLEL_DEFAULT
    key = params["key_file"] and options.read_key(params["key_file"])
    with new_stores.reported(in_log=True):
        outages.when_available(runtime, lambda: ctx.with_resource(app.using(url, key=key)))
    try:
        worker = outages.when_available(
            runtime,
            lambda: app.worker(
                served,
                parallel=parallel,
                name=params["worker"],
                poll_seconds=params["poll_seconds"],
                effect_classes=params["effect_classes"] or None,
                addresses=params["addresses"],
                listener=reporter,
                **options.given(grace_seconds=params["grace"]),
            ),
        )
    except (TypeError, Unfit) as error:
        raise click.ClickException(str(error)) from error
    if not params["quiet"]:
        log.info(
            "worker started on %s (queues: %s; tasks: %s; parallel: %d)",
            app.location,
            ", ".join(served),
            ", ".join(app.tasks),
            parallel,
        )
    rules = Shutdown(is_bounded=True, is_supervised=bool(ctx.obj), on_stuck=_exit)
    run_worker(worker, rules, once=params["once"], drain=params["drain"])
    if reporter.result_lost:
        raise click.exceptions.Exit(1)


def _exit(reason: str) -> None:
    log.error("exiting because the worker is stuck: %s", reason)
    os._exit(os.EX_SOFTWARE)
