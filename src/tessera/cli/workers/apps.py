"""Load the Python app that an address such as `MODULE:NAME` refers to, and run a worker for it.

An app is a `tessera.App`: a set of durable task functions. Importing it may also set up a Django project.
"""

from __future__ import annotations

import difflib
import importlib
import os
import re
import sys
import traceback
from collections.abc import Iterable
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import click
from click.core import ParameterSource

from tessera.cli.common import new_stores, options
from tessera.cli.common.options import Terminated
from tessera.cli.workers import app_logging
from tessera.cli.workers.reporter import TerminalReporter
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.durable import App, Task
from tessera.durable.app import PARALLEL_DEFAULT
from tessera.durable.handle import is_loading_app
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
_setup_log = get_logger("tessera")
_DJANGO_VARIABLE: Final = "DJANGO_SETTINGS_MODULE"
_DJANGO_DEFAULT: Final = re.compile(
    rf"""^[^#\n]*setdefault\(\s*["']{_DJANGO_VARIABLE}["'],\s*["']([\w.]+)["']""", re.MULTILINE
)


def work_on_app(address: str, queues: tuple[str, ...], runtime: Runtime) -> None:
    """Load the Python app at `address` and run a worker for it, using the options of `tessera work`."""
    ctx = click.get_current_context()
    params = ctx.params
    typed = {name for name in params if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE}
    for param in ctx.command.params:
        if param.name in typed - _APPLICABLE:
            raise click.UsageError(f"{param.opts[0]} does not apply to a Python app")
    url = params["url"] if "url" in typed or ctx.find_root().params.get("store") else None
    if url is not None:  # for code that opens the default store itself
        os.environ["TESSERA_STORE"] = url
    with new_stores.reported(in_log=True):  # importing the app may open its store
        app = load_app(address)
    reporter = TerminalReporter(params["quiet"], log.log)
    if not log.hasHandlers():
        ctx.with_resource(monitoring.log_to_stderr())
        if not params["quiet"]:
            ctx.with_resource(app_logging.showing_own_info())
    monitoring.start()
    served = queues or app.queues
    parallel = params["parallel"] if "parallel" in typed else PARALLEL_DEFAULT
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
    # Under `--processes`, `ctx.obj` is the number of this process.
    rules = Shutdown(is_bounded=True, is_supervised=bool(ctx.obj), on_stuck=_exit)
    run_worker(worker, rules, once=params["once"], drain=params["drain"])
    if reporter.result_lost:
        raise click.exceptions.Exit(1)


def _exit(reason: str) -> None:
    log.error("exiting because the worker is stuck: %s", reason)
    os._exit(os.EX_SOFTWARE)


def load_app(address: str) -> App:
    """Return the app at `MODULE:NAME` or `FILE.py:NAME`. For a file, `:NAME` defaults to `:app`."""
    return load(address)[0]


def load(address: str) -> tuple[App, Task[..., Any] | None]:
    """Return the app at an address, as `load_app` does. If the address names a task, return that too."""
    source, _, name = (address if ":" in address else f"{address}:app").rpartition(":")
    is_file = source.endswith(".py") or os.sep in source
    module = _import_file(Path(source)) if is_file else _import(source)
    app = getattr(module, name, None)
    if isinstance(app, Task):
        return app.app, app
    if not isinstance(app, App):
        apps = [other for other, value in vars(module).items() if isinstance(value, App)]
        tasks = [other for other, value in vars(module).items() if isinstance(value, Task)]
        if app is None:  # a task with a similar name is the best suggestion
            apps = [*difflib.get_close_matches(name, tasks, n=1), *apps]
        problem = f"{source} has no {name!r}" if app is None else f"{name} in {source} is not a tessera.App"
        advice = (
            f"Did you mean {source}:{apps[0]}?" if apps else "Add `app = tessera.App()` at its top level."
        )
        raise click.UsageError(f"{problem}. {advice}")
    if not app.tasks:
        raise click.UsageError(
            f"{address} has no task functions. Edit {source} to import the modules that define your tasks."
        )
    return app, None


def _import_file(path: Path) -> ModuleType:
    """Import the Python file at `path` under the name that an `import` statement would use.

    For example, `pkg/jobs.py` becomes `pkg.jobs`. If other code imports the file too, it gets the same module
    instead of a second copy.
    """
    if not path.is_file():
        raise click.UsageError(f"the file {path} does not exist")
    file = Path(os.path.abspath(path))
    root = file.parent
    parts = [] if file.stem == "__init__" else [file.stem]
    while (root / "__init__.py").exists():
        parts = [root.name, *parts]
        root = root.parent
    module = _import(".".join(parts), str(root))
    loaded_file = getattr(module, "__file__", None) or root
    if not file.samefile(loaded_file):
        raise click.UsageError(
            f"cannot import {path}: Python loads {loaded_file} instead, which has the same module name. "
            f"Rename {path}."
        )
    return module


def _import(name: str, *directories: str) -> ModuleType:
    if not all(name.split(".")):
        raise click.UsageError(f"{name!r} is not a module's name. Write MODULE:NAME, such as pipeline:app.")
    sys.path[:0] = [*directories, os.getcwd()]
    is_imported = name in sys.modules
    token = is_loading_app.set(True)
    try:
        module = _import_with_django(name, [*directories, os.getcwd()])
    except Terminated:
        raise
    except (Exception, SystemExit) as error:
        if isinstance(error, ModuleNotFoundError) and f"{name}.".startswith(f"{error.name}."):
            raise click.UsageError(
                f"module {name} was not found in {os.getcwd()} or among the installed packages. Run the "
                "command in the module's directory, or give its path, such as src/pipeline.py:app."
            ) from error
        raise click.ClickException(_import_failure(name, error)) from error
    finally:
        is_loading_app.reset(token)
    local = Path(f"{name}.py")
    if is_imported and local.exists() and not local.samefile(getattr(module, "__file__", None) or "."):
        raise click.UsageError(
            f"{local} has the same name as a module that Python has loaded. Rename the file."
        )
    return module


def _import_failure(name: str, error: BaseException) -> str:
    """Describe an error in the user's module, with its traceback but without the import machinery."""
    report = traceback.TracebackException.from_exception(error)
    frames = [frame for frame in report.stack[1:] if "importlib" not in frame.filename]
    frames = [frame for frame in frames if frame.filename != __file__]
    report.stack = traceback.StackSummary.from_list(frames)
    text = f"could not import {name}:\n{''.join(report.format()).rstrip()}"
    if isinstance(error, ModuleNotFoundError):
        text += f"\nThis command runs on {sys.executable}. Install Tessera in your project's environment."
    return text


def _import_with_django(name: str, directories: Iterable[str]) -> ModuleType:
    """Import a module, and set up the Django project that the environment or a `manage.py` names.

    The module is tried first, because it may choose other settings or prepare their environment. So may
    its tasks, so `manage.py` counts only for a module that cannot be imported without it.
    """
    try:
        module = importlib.import_module(name)
    except Exception as error:
        if not _needs_django_setup(error):
            raise
        if not (settings := _django_settings(directories)):
            error.add_note(f"Set {_DJANGO_VARIABLE}, or run the command in the directory of manage.py.")
            raise
    else:
        if (
            not _django_is_loading()
            and (settings := os.environ.get(_DJANGO_VARIABLE))
            and find_spec("django")
        ):
            _try_django_setup(settings)  # the tasks may import their models when they run
        return module
    _set_up_django(settings)
    return importlib.import_module(name)


def _needs_django_setup(error: Exception) -> bool:
    errors = sys.modules.get("django.core.exceptions")
    if errors is None or _django_is_loading():
        return False
    return isinstance(error, errors.AppRegistryNotReady | errors.ImproperlyConfigured)


def _django_is_loading() -> bool:
    return "django.apps" in sys.modules and sys.modules["django.apps"].apps.loading


def _django_settings(directories: Iterable[str]) -> str | None:
    """Return the name of the settings module, or None if there is not exactly one."""
    if os.environ.get(_DJANGO_VARIABLE):
        return os.environ[_DJANGO_VARIABLE]
    scripts = filter(Path.is_file, (Path(directory, "manage.py") for directory in directories))
    names = {
        name for script in scripts for name in _DJANGO_DEFAULT.findall(script.read_text("utf-8", "replace"))
    }
    return names.pop() if len(names) == 1 else None


def _set_up_django(settings: str) -> None:
    import django

    os.environ[_DJANGO_VARIABLE] = settings
    with app_logging.keeping_loggers_enabled():
        django.setup()


def _try_django_setup(settings: str) -> None:
    try:
        _set_up_django(settings)
    except Exception as error:  # the tasks may not need Django
        _setup_log.warning(
            "Could not set Django up with %s, so tasks cannot use its models: %s", settings, error
        )
