"""Record the result of each test that pytest or unittest runs in this process.

The project's own Python loads a copy of this file as it starts. So it must work on Python 3.7, import little,
and leave other programs alone.

`checks/observation.py` puts that copy on `PYTHONPATH`, and reads the results. `Finder` waits until a test
runner is imported, and then patches it. A test is *excused* if it already fails on the target branch. The
runner is told that such a failure was a skip or was expected, so that it continues.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Callable, Iterator  # noqa: UP035

HERE = os.path.dirname(os.path.abspath(__file__))


class Results:
    """The file of one test runner's results. A runner that a test starts gets none."""

    is_open = False

    def __init__(self) -> None:
        import json
        import time

        hide()
        Results.is_open = True
        with open(os.path.join(HERE, "settings.json"), encoding="ascii") as file:
            settings = json.load(file)
        self._encode = json.JSONEncoder().encode  # tests replace functions of modules
        self._write = os.write
        self._root = settings["root"]
        self._excused = set(settings["excused"])
        self._files: dict[str, str] = {}
        self.directory = os.getcwd()
        os.makedirs(os.path.join(HERE, "results"), exist_ok=True)
        path = os.path.join(HERE, "results", f"{time.time_ns()}-{os.getpid()}")
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)

    def add(self, path: str, title: str, status: str) -> bool:
        """Record a test of the file at `path`. Return True if it has failed, as it was known to."""
        if path not in self._files:
            self._files[path] = os.path.relpath(os.path.realpath(path), self._root)
        file = self._files[path]
        name = "::".join(part for part in (file, title.replace(self._root, ".")) if part not in ("", "."))
        name = name.encode(errors="replace").decode()
        is_excused = status == "failed" and name in self._excused
        line = self._encode({"name": name, "status": status, "file": file, "is_excused": is_excused})
        self._write(self._descriptor, f"{line}\n".encode())
        return is_excused

    def has(self, path: str) -> bool:
        """Return True if a file belongs to the project."""
        return os.path.realpath(path).startswith(self._root + os.sep) and "site-packages" not in path

    def close(self) -> None:
        """End the run."""
        Results.is_open = False
        os.close(self._descriptor)


def hide() -> None:
    """Restore the variables that made this process, and would make its children, load an observer."""
    preload = '--require "{}"'.format(os.path.join(HERE, "node.cjs"))
    for name, added, separator in (
        ("PATH", os.path.join(HERE, "bin"), os.pathsep),
        ("PYTHONPATH", HERE, os.pathsep),
        ("NODE_OPTIONS", preload, " "),
    ):
        if added in os.environ.get(name, ""):
            value = (os.environ.pop(name) + separator).replace(added + separator, "")[:-1]
            if value:
                os.environ[name] = value


def observe_pytest(module: Any) -> None:
    """Add a plugin to each run of pytest."""
    import pluggy

    around = pluggy.HookimplMarker("pytest")(hookwrapper=True, tryfirst=True)
    get_config = module.get_config

    class Plugin:
        def __init__(self) -> None:
            self.results: Results | None = None
            self.statuses: dict[str, str] = {}  # of the running tests

        def pytest_sessionstart(self, session: Any) -> None:
            self.root = str(session.config.rootdir)
            self.results = Results()

        def pytest_unconfigure(self) -> None:
            if self.results:
                self.results.close()

        @around
        def pytest_collectreport(self, report: Any) -> Iterator[None]:
            if not report.passed:
                self.add(report, report.outcome)
            yield

        @around
        def pytest_runtest_logreport(self, report: Any) -> Iterator[None]:
            if report.failed:
                self.statuses[report.nodeid] = "failed"
                self.add(report, "failed")
            elif self.statuses.get(report.nodeid) != "failed" and (
                report.skipped or (report.passed and report.when == "call")
            ):
                self.statuses[report.nodeid] = report.outcome
            if report.when == "teardown":
                status = self.statuses.pop(report.nodeid, "failed")
                if status != "failed":
                    self.add(report, status)
            yield

        def add(self, report: Any, status: str) -> None:
            path, _, title = report.nodeid.partition("::")
            if self.results and self.results.add(os.path.join(self.root, path), title, status):
                report.outcome = "skipped"
                report.longrepr = (path, 0, "Skipped: it already fails on the target branch")

    def with_plugin(*args: Any, **options: Any) -> Any:
        config = get_config(*args, **options)
        if not Results.is_open:
            hide()
            config.pluginmanager.register(Plugin())
        return config

    module.get_config = with_plugin


# For each method of unittest's result: the status, and the method that replaces it for a known failure.
_EVENTS = {
    "addSuccess": ("passed", ""),
    "addSkip": ("skipped", ""),
    "addExpectedFailure": ("skipped", ""),
    "addError": ("failed", "addExpectedFailure"),
    "addFailure": ("failed", "addExpectedFailure"),
    "addUnexpectedSuccess": ("failed", "addSuccess"),
    "addSubTest": ("failed", "addExpectedFailure"),
}


def observe_unittest(module: Any) -> None:
    """Watch the result object of each run of unittest, which Django also uses."""
    run = module.TextTestRunner.run

    def observed_run(runner: Any, suite: Any) -> Any:
        if Results.is_open:
            return run(runner, suite)
        results = Results()
        make_result = runner._makeResult
        runner._makeResult = lambda: watched(make_result(), results)
        try:
            return run(runner, suite)
        finally:
            del runner._makeResult
            results.close()

    module.TextTestRunner.run = observed_run
    for name in ("discover", "loadTestsFromName"):  # test modules may copy the environment as they load
        setattr(module.TestLoader, name, hiding(getattr(module.TestLoader, name)))


def hiding(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return `function`, preceded by `hide`."""

    def hide_first(*args: Any, **options: Any) -> Any:
        hide()
        return function(*args, **options)

    return hide_first


def watched(result: Any, results: Results) -> Any:
    """Make unittest's `result` also report to `results`."""
    methods = {name: getattr(result, name) for name in _EVENTS}

    def listener(event: str) -> Callable[..., Any]:
        status, replacement = _EVENTS[event]

        def listen(*args: Any) -> Any:
            test, *details = args[1:] if event == "addSubTest" else args
            module = type(test.test_case if type(test).__name__ == "_SubTest" else test).__module__
            path = getattr(sys.modules.get(module), "__file__", None) or os.sep
            title = test.id()
            if results.has(path) and title.startswith(module + "."):
                title = title[len(module) + 1 :].replace(".", "::", 1)
            else:
                path = results.directory
            # `addSubTest` is also called for a subtest that passes, with None as its error.
            if details != [None] and results.add(path, title, status):
                return methods[replacement](test, *details)
            return methods[event](*args)

        return listen

    for name in _EVENTS:
        setattr(result, name, listener(name))
    return result


def pass_on(_: Any) -> None:
    """Keep the observer in the environments of tox and nox, which drop or replace PYTHONPATH."""
    import subprocess

    popen: Any = subprocess.Popen
    start = popen.__init__

    def observed_start(process: Any, *args: Any, **options: Any) -> None:
        env = options.get("env")
        if env and HERE in os.environ.get("PATH", ""):
            paths = [HERE, *filter(None, [env.get("PYTHONPATH")])]
            options["env"] = {**env, "PYTHONPATH": os.pathsep.join(paths)}
        start(process, *args, **options)

    popen.__init__ = observed_start


class Finder:
    """Calls a function as soon as a test runner has been imported."""

    def __init__(self) -> None:
        self._hooks = {
            "_pytest.config": observe_pytest,
            "unittest": observe_unittest,
            "tox": pass_on,
            "nox": pass_on,
        }

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """Find a runner's module as the other finders do, and extend its loader."""
        if name not in self._hooks:
            return None
        others = (each for each in sys.meta_path if each is not self and hasattr(each, "find_spec"))
        spec: Any = next(filter(None, (each.find_spec(name, path, target) for each in others)), None)
        if spec and type(spec.loader).__name__ == "SourceFileLoader" and spec.submodule_search_locations:
            execute = spec.loader.exec_module

            def execute_and_observe(module: Any) -> None:
                execute(module)
                self._hooks[name](module)

            spec.loader.exec_module = execute_and_observe
        return spec


def install() -> None:
    """Wait for a test runner, and load the `sitecustomize` that this file has taken the place of."""
    sys.path[:] = [path for path in sys.path if path != HERE]
    sys.meta_path.insert(0, Finder())
    this_module = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ImportError as error:
        if error.name != __name__:
            raise
    finally:
        sys.modules.setdefault(__name__, this_module)


if __name__ == "sitecustomize":
    install()
