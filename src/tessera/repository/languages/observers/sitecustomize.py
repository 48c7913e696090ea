"""Record the result of each test that pytest or unittest runs in this process.

The project's own Python loads a copy of this file as it starts. So it must work on Python 3.7, import little,
and leave other programs alone.

`checks/observation.py` puts that copy on `PYTHONPATH`, and reads the results. `Finder` waits until a test
runner is imported, and then patches it. A test is *excused* if it already fails on the target branch. The
runner is told that such a failure was a skip or was expected, so that it continues. It then does not print
the error, so that is recorded too.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Callable, Iterator  # noqa: UP035

HERE = os.path.dirname(os.path.abspath(__file__))
ERRORS_RECORDED_MAX = 200
ERROR_CHARS_MAX = 20_000


class Results:
    """The file of one test runner's results. A runner that a test starts gets none."""

    is_open = False

    def __init__(self, runner: str) -> None:
        import json
        import re
        import time

        hide()
        Results.is_open = True
        with open(os.path.join(HERE, "settings.json"), encoding="ascii") as file:
            settings = json.load(file)
        self._encode = json.JSONEncoder().encode  # tests replace functions of modules
        self._write = os.write
        self._root = settings["root"]
        self._address = re.compile(r" at 0x[0-9a-fA-F]+")
        self._group = os.environ.get("TOX_ENV_NAME", "")
        self._subtests: dict[tuple[str, str], int] = {}
        self.excused = set(settings["excused"])
        self._failures = 0
        self._excused_failures = 0
        self._files: dict[str, str] = {}
        self.directory = os.getcwd()
        os.makedirs(os.path.join(HERE, "results"), exist_ok=True)
        path = os.path.join(HERE, "results", f"{time.time_ns()}-{os.getpid()}-{runner}")
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)

    def add(self, path: str, title: str, status: str, subtest: str, error: Callable[[], str]) -> bool:
        """Record a test of the file at `path`. Return True if it has failed, as it was known to."""
        if path not in self._files:
            self._files[path] = os.path.relpath(os.path.realpath(path), self._root)
        file = self._files[path]
        name = "::".join(part for part in (file, title.replace(self._root, ".")) if part not in ("", "."))
        name = printable(name)
        is_excused = status == "failed" and name in self.excused
        self._failures += status == "failed"
        self._excused_failures += is_excused
        test = {"name": name, "status": status, "file": printable(file), "is_excused": is_excused}
        test.update(group=self._group, subtest=printable(subtest))
        if is_excused and self._excused_failures <= ERRORS_RECORDED_MAX:
            test["error"] = printable(error()[-ERROR_CHARS_MAX:])
        self._append({"test": test})
        return is_excused

    @property
    def has_only_known_failures(self) -> bool:
        """True if tests have failed, and all of them are excused."""
        return 0 < self._failures == self._excused_failures

    def describe_subtest(self, test: str, description: str) -> tuple[str, str]:
        """Count a subtest. Return a description that every run shares, and "#2" or so if that repeats."""
        description = self._address.sub("", description.replace(self._root, "."))
        count = self._subtests[test, description] = self._subtests.get((test, description), 0) + 1
        return description, f"#{count}" if count > 1 else ""

    def note(self, event: str) -> None:
        """Record one of the events that `runners/report_files.py` describes."""
        self._append({"event": event})

    def _append(self, line: dict[str, Any]) -> None:
        self._write(self._descriptor, f"{self._encode(line)}\n".encode())

    def has(self, path: str) -> bool:
        """Return True if a file belongs to the project."""
        return os.path.realpath(path).startswith(self._root + os.sep) and "site-packages" not in path

    def close(self) -> None:
        """End the run."""
        Results.is_open = False
        os.close(self._descriptor)


def printable(text: str) -> str:
    """Replace the characters that UTF-8 cannot encode."""
    return text.encode(errors="replace").decode()


def hide() -> None:
    """Restore the variables that made this process, and would make its children, load an observer."""
    if not any(HERE in value for value in os.environ.values()):
        return  # a running test may have replaced `open`
    import json

    with open(os.path.join(HERE, "settings.json"), encoding="ascii") as file:
        additions = json.load(file)["added"]
    for name, added, separator in additions:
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
            self.is_cut_short = False

        @around
        def pytest_sessionstart(self, session: Any) -> Iterator[None]:
            self.session = session
            self.root = str(session.config.rootdir)
            self.results = Results("pytest")
            if self.results.excused:
                ignore_maxfail(session.config)
            yield

        def pytest_keyboard_interrupt(self, excinfo: Any) -> None:
            # `pytest.exit` can skip the remaining tests, and still report success.
            self.is_cut_short = getattr(excinfo.value, "returncode", None) == 0

        @around
        def pytest_sessionfinish(self) -> Iterator[None]:
            if self.results and not self.is_cut_short:
                self.results.note("finished")
            yield

        def pytest_unconfigure(self) -> None:
            if not self.results:
                return
            # Plugins count their own errors, such as a lack of coverage, as failed tests.
            has_failed = self.session.exitstatus and not self.session.testsfailed
            if has_failed and self.results.has_only_known_failures:
                self.results.note("ignored_excuses")
            self.results.close()

        @around
        def pytest_collectreport(self, report: Any) -> Iterator[None]:
            if not report.passed:
                self.add(report, report.outcome)
            yield

        @around
        def pytest_runtest_logreport(self, report: Any) -> Iterator[None]:
            subtest = self.subtest_of(report)
            if report.failed and self.repeats_subtests(report):
                if self.results and self.results.has_only_known_failures:
                    mask(report)
            elif report.failed:
                self.statuses[report.nodeid] = "failed"
                self.add(report, "failed", subtest)
            elif self.statuses.get(report.nodeid) != "failed" and (
                report.skipped or (report.passed and report.when == "call")
            ):
                self.statuses[report.nodeid] = report.outcome
            if report.when == "teardown":
                status = self.statuses.pop(report.nodeid, "failed")
                if status != "failed":
                    self.add(report, status)
            yield

        def repeats_subtests(self, report: Any) -> bool:
            """Return True if a test has only failed because its subtests have, which are recorded already."""
            is_summary = isinstance(report.longrepr, str) and " failed subtest" in report.longrepr
            return is_summary and self.statuses.get(report.nodeid) == "failed"

        def subtest_of(self, report: Any) -> str:
            if not self.results or type(report).__name__.lower() != "subtestreport":
                return ""
            description = report.head_line[len(report.location[2]) :].strip()
            return " ".join(self.results.describe_subtest(report.nodeid, description)).strip()

        def add(self, report: Any, status: str, subtest: str = "") -> None:
            if not self.results:
                return
            path, _, title = report.nodeid.partition("::")
            file = os.path.join(self.root, path)
            if self.results.add(file, title, status, subtest, lambda: report.longreprtext):
                mask(report)

    def with_plugin(*args: Any, **options: Any) -> Any:
        config = get_config(*args, **options)
        if not Results.is_open:
            hide()
            config.pluginmanager.register(Plugin())
        return config

    module.get_config = with_plugin


def mask(report: Any) -> None:
    """Turn pytest's report of a failure into that of a skip."""
    report.outcome = "skipped"
    report.longrepr = (report.nodeid.partition("::")[0], 0, "Skipped: it already fails on the target branch")


def ignore_maxfail(config: Any) -> None:
    """Make pytest run every test. Otherwise each run would reveal only one more of the target's failures."""
    if not config.option.maxfail:
        return
    config.option.maxfail = 0
    controller = config.pluginmanager.getplugin("dsession")  # of pytest-xdist
    if not controller:
        return
    controller.maxfail = 0
    old = config.invocation_params  # the workers parse these arguments again
    args = list(old.args)
    args.insert(args.index("--") if "--" in args else len(args), "--maxfail=0")
    config.invocation_params = type(old)(args=tuple(args), plugins=old.plugins, dir=old.dir)


def observe_unittest(module: Any) -> None:
    """Watch the result object of each run of unittest, which Django also uses."""
    run = module.TextTestRunner.run

    def observed_run(runner: Any, suite: Any) -> Any:
        if Results.is_open:
            return run(runner, suite)
        results = Results("unittest")
        make_result = runner._makeResult
        runner._makeResult = lambda: Watcher(make_result(), results).result
        if results.excused:  # a known failure would hide the remaining tests and subtests
            runner.failfast = False
            if hasattr(suite, "failfast"):  # Django's parallel suite
                suite.failfast = False
        try:
            result = run(runner, suite)
            results.note("finished")
            if results.has_only_known_failures and not result.wasSuccessful():
                results.note("ignored_excuses")
            return result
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


class Watcher:
    """Makes unittest's `result` also report to `results`."""

    def __init__(self, result: Any, results: Results) -> None:
        self.result = result
        self._results = results
        self._has_passed_subtest = False  # of the running test
        self._has_outcome = False  # the running test has ended, or one of its subtests has failed
        self._methods = {name: getattr(result, name) for name in ("startTest", "stopTest", *_EVENTS)}
        for name in _EVENTS:
            setattr(result, name, self._listener(name))
        result.startTest = self._start_test
        result.stopTest = self._stop_test

    def _start_test(self, test: Any) -> Any:
        self._has_passed_subtest = self._has_outcome = False
        return self._methods["startTest"](test)

    def _stop_test(self, test: Any) -> Any:
        if self._has_passed_subtest and not self._has_outcome:  # a skipped subtest prevents `addSuccess`
            self._record(test, "passed", [])
        return self._methods["stopTest"](test)

    def _listener(self, event: str) -> Callable[..., Any]:
        status, replacement = _EVENTS[event]

        def listen(*args: Any) -> Any:
            test, *details = args[1:] if event == "addSubTest" else args
            if event == "addSubTest" and details == [None]:
                self._results.describe_subtest("", test.id())
                self._has_passed_subtest = True
            elif self._record(test, status, details):
                return self._methods[replacement](test, *details)
            return self._methods[event](*args)

        return listen

    def _record(self, test: Any, status: str, details: list[Any]) -> bool:
        """Record a test or a subtest. Return True if it has failed, as it was known to."""
        results = self._results
        is_subtest = type(test).__name__ == "_SubTest"
        self._has_outcome |= status == "failed" or not is_subtest
        title, number = results.describe_subtest("", test.id()) if is_subtest else (test.id(), "")
        module = type(test.test_case if is_subtest else test).__module__
        path = getattr(sys.modules.get(module), "__file__", None) or os.sep
        if results.has(path) and title.startswith(module + "."):
            title = title[len(module) + 1 :].replace(".", "::", 1)
        else:
            path = results.directory

        def error() -> str:
            return self.result._exc_info_to_string(details[0], test) if details else "Unexpected success"

        return results.add(path, title, status, number, error)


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
