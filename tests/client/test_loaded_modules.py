"""The modules that a command imports. Agents run a command at every step, and imports dominate its time."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

import tessera

pytestmark = pytest.mark.usefixtures("new_interpreters")


# Importing any of these takes about as long as a whole command.
SLOW = {
    "asyncio", "concurrent", "cronsim", "email", "http", "httpx", "jinja2", "logging", "multiprocessing",
    "rapidfuzz", "rich", "ssl", "subprocess", "tenacity", "urllib.request", "uvicorn", "zoneinfo",
}  # fmt: skip
ALWAYS = {"api", "cli", "core", "queue"}  # includes the models that the library refers to
ON_A_FILE = ALWAYS | {"access", "claims", "records", "storage"}
PRINT_MODULES = """
import sys
from tessera.cli.main import main
try:
    main(sys.argv[1:], prog_name="tessera")
finally:
    print("\\n" + " ".join(sys.modules))
"""


def loaded(store: str, *command: str, **variables: str) -> tuple[set[str], set[str]]:
    """Return the slow modules and the Tessera features that a command imports."""
    done = subprocess.run(
        [sys.executable, "-c", PRINT_MODULES, *command],
        stdout=subprocess.PIPE,
        text=True,
        check=True,
        env={**os.environ, "TESSERA_STORE": store, **variables},
    )
    modules = done.stdout.splitlines()[-1].split()
    paths = (name.replace(".data.", ".").split(".") for name in modules)
    features = {path[1] for path in paths if len(path) > 2 and path[0] == "tessera"}
    unwanted = SLOW | {"pycurl"}
    unwanted |= {"json"} if command[0] == "claim" else set()  # a claim has no JSON argument to parse
    return unwanted.intersection(modules), features


@pytest.mark.costly
@pytest.mark.parametrize(
    "command",
    [
        ("enqueue", "loads", "k", "{}"),
        ("claim", "loads", "--worker", "w"),
        ("heartbeat", "t", "1"),
        ("submit", "t", "1", "{}"),
        ("counts",),
    ],
    ids=lambda command: command[0],
)
def test_command_imports_only_the_modules_it_needs(
    path, owner, service, key, command: tuple[str, ...]
) -> None:
    """A file needs only one operation and the engine. A service needs neither."""
    owner.define_queue("loads")
    titles = {"recall"} if command[0] == "enqueue" else set()  # the title is derived from the brief
    for store, features in ((str(path), ON_A_FILE | titles), (service.url, ALWAYS | {"client"})):
        words = list(command)
        if command[0] in ("heartbeat", "submit"):
            owner.enqueue(queue="loads", kind="k", brief={})
            with tessera.open(store, key=key) as holder:
                lease = holder.claim("loads", "w")
            assert lease is not None
            words[1:3] = [lease.task_id, str(lease.fencing_token)]
        slow, found = loaded(store, *words, TESSERA_KEY=key)
        assert slow == ({"pycurl"} if store == service.url else set())
        assert found <= features, found - features


def test_lazy_names_are_importable() -> None:
    """Lazily imported names are still listed and importable."""
    assert {"AsyncClient", "AsyncTessera", "Client"} <= set(dir(tessera.client)) | set(tessera.client.__all__)
    assert tessera.client.AsyncClient.__name__ == "AsyncClient"
    with pytest.raises(AttributeError, match="no attribute 'Clients'"):
        tessera.client.Clients  # noqa: B018


def status_modules(directory) -> set[str]:
    """Run `tessera status` in a directory, and return the modules that it imports."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("TESSERA_")}
    env |= {"TESSERA_STORE": str(directory / "store.db"), "XDG_STATE_HOME": str(directory)}
    command = [sys.executable, "-c", PRINT_MODULES, "status"]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, env=env, cwd=directory)
    return set(done.stdout.splitlines()[-1].split())


@pytest.mark.costly
def test_status_imports_the_team_only_if_there_is_one(tmp_path) -> None:
    """A plain store needs neither git nor mail, even in a repository. A team's needs no worker."""
    subprocess.run(["git", "init", "-q", str(tmp_path)], check=True)
    with tessera.open(str(tmp_path / "store.db")) as store:
        store.define_queue("loads")
        store.enqueue(queue="loads", kind="k", brief={})
        modules = status_modules(tmp_path)
        unwanted = {
            "tessera.repository.git",
            "tessera.messages",
            "tessera.core.error_causes",
            "tessera.core.account_errors",
            "psutil",
            *SLOW,
        }
        assert modules & unwanted == set()
        assert sum(name.startswith("tessera") for name in modules) < 330
        store.define_queue("loads", coding_agents=True)
        modules = status_modules(tmp_path)
    assert "tessera.repository.git" in modules
    assert modules & {"asyncio", "tessera.worker", "tessera.repository.git.repository"} == set()


@pytest.mark.costly
def test_a_command_resumes_garbage_collection() -> None:
    """A worker runs for days, so collections are postponed only once."""
    script = """
import gc, sys
from tessera.cli.main import main
usual = gc.get_threshold()
sys.argv[1:] = ["--version"]
main(standalone_mode=False)
assert gc.get_threshold() > usual
objects = [[] for _ in range(300_000)]
assert gc.get_threshold() == usual and not gc.callbacks
"""
    subprocess.run([sys.executable, "-c", script], stdout=subprocess.DEVNULL, check=True)
