"""`tessera work MODULE:APP`: run the tasks of a Python app."""

from __future__ import annotations

import os
from typing import Final

import click
from click.core import ParameterSource

from tessera.cli.common import options
from tessera.cli.workers.app_loading import load_app
from tessera.cli.workers.reporter import TerminalReporter, warn
from tessera.durable.app import PARALLEL_DEFAULT
from tessera.worker.command_handler import run_worker

_CLAIM_OPTIONS: Final = {"queue", "app_queues", "worker", "effect_classes", "parallel", "poll_seconds"}
_APPLICABLE: Final = _CLAIM_OPTIONS | {"command", "once", "drain", "quiet", "url", "key_file"}


def work_on_app(address: str, queues: tuple[str, ...]) -> None:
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
    app, reporter = load_app(address), TerminalReporter(params["quiet"])
    served, parallel = queues or app.queues, params["parallel"] if "parallel" in given else PARALLEL_DEFAULT
    with app.using(url, key=params["key_file"] and options.read_key(params["key_file"])):
        try:
            worker = app.worker(
                served,
                parallel=parallel,
                name=params["worker"],
                poll_seconds=params["poll_seconds"],
                effect_classes=params["effect_classes"] or None,
                listener=reporter,
            )
        except TypeError as error:
            raise click.ClickException(str(error)) from error
        if not params["quiet"]:
            warn(
                f"worker started on {app.location} (queues: {', '.join(served)}; "
                f"tasks: {', '.join(app.tasks)}; parallel: {parallel})"
            )
        run_worker(worker, once=params["once"], drain=params["drain"])
    if reporter.result_lost:
        raise click.exceptions.Exit(1)
