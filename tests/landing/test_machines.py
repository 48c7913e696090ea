"""Two machines share a store and a remote, while a colleague pushes and processes are killed at random.

`make soak-machines` runs this with many seeds, on every kind of store and with every landing strategy.
"""

from __future__ import annotations

import random
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import psutil
import pytest

import tessera
from tessera.core.errors import TesseraError
from tessera.landing.lifecycle import other_clones
from tessera.team.agents.launching.programs import TESSERA
from tessera.testing import serving
from tests.support.long_runs import LONG
from tests.support.team.landings import RecordedCheck, SharedRemote
from tests.support.team.project import Project
from tests.system.agents.waiting import until

STORES = ("postgres", "sqlite", "service")
STRATEGIES = ("squash", "merge", "rebase")
SEEDS = range(36 if LONG else 1)
NAMES = [f"t{number:02}" for number in range(20 if LONG else 8)]
DEPENDENCIES = {"t03": ["t00"], "t05": ["t03"], "t06": ["t01", "t02"], NAMES[-1]: ["t05", "t06"]}
# Parts of command lines. Every process matches the empty string, so it stands for a power cut.
VICTIMS = ("main up", "process work", "process land", "process land", "git ", "git ", "git ", "")
KILLS = 4 if LONG else 3
TEAM = """
[[agents]]
count = 2
command = '''
for name in $(cat needs/$TESSERA_TASK_ID 2>/dev/null); do test -e $name.txt || exit 1; done
echo $TESSERA_TASK_ID > $TESSERA_TASK_ID.txt'''

[landing]
push = "origin"
preflight = "skip"
strategy = "{strategy}"
check = '''{check}'''

[sandbox]
enabled = false
"""


class Machine:
    """A clone of the remote with its own home directory, in which `tessera up` runs."""

    def __init__(self, project: Project, remote: SharedRemote, home: Path, store_env: dict[str, str]) -> None:
        self.home = home
        self.path = home / "project"
        self._log = home / "up.log"
        self._env = project.env | store_env | {"HOME": str(home), "XDG_STATE_HOME": str(home / "state")}
        project.git("clone", "--quiet", str(remote.path), str(self.path))
        self._remote = remote.path
        self._up: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start `tessera up` unless it is running."""
        if self._up is None or self._up.poll() is not None:
            with self._log.open("ab") as log:
                self._up = subprocess.Popen(
                    [*TESSERA, "up"],
                    cwd=self.path,
                    env=self._env,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )

    def stop(self) -> None:
        """Stop `tessera up` in the regular way, and wait until no process is left."""
        assert self._up is not None
        self._up.terminate()
        until(lambda: not self.processes(), "the machine's processes to exit")

    def has_shared_its_work(self) -> bool:
        """Return True unless a finished commit exists only on this machine."""
        return not any(self.home.glob("state/tessera/repositories/*/private-work/[0-9a-f]*"))

    def head(self) -> str:
        """Return the commit of the local `main`."""
        return subprocess.check_output(["git", "rev-parse", "main"], cwd=self.path, text=True).strip()

    def processes(self) -> list[psutil.Process]:
        """Return all processes that run with this machine's home directory, except the remote's own."""
        found = []
        for process in psutil.process_iter():
            with suppress(psutil.Error, OSError):
                if process.environ().get("HOME") == str(self.home) and not self._is_remote(process):
                    found.append(process)
        return found

    def _is_remote(self, process: psutil.Process) -> bool:
        return Path(process.cwd()).is_relative_to(self._remote)

    def kill(self, victim: str, chance: random.Random) -> None:
        """Kill one process that matches `victim`. Search repeatedly, because git runs only briefly."""
        for _ in range(30):
            found = []
            for process in self.processes():
                with suppress(psutil.Error):
                    found += [process] if victim in " ".join(process.cmdline()[:5]) else []
            killed = [chance.choice(found)] if victim and found else found
            for process in killed:
                with suppress(psutil.Error):
                    process.kill()
            if self._up is not None and self._up.pid in {process.pid for process in killed}:
                self._up.wait()  # or `start` could find it still running
            if found:
                return

    def close(self) -> None:
        """Kill all processes, and print the log for the test report."""
        while self.processes():
            self.kill("", random.Random())
        if self._up is not None:
            self._up.wait()
            sys.stdout.write(f"{self.home.name}:\n{self._log.read_text()}")


@pytest.fixture
def shared_store(
    request: pytest.FixtureRequest, tmp_path: Path
) -> Iterator[tuple[tessera.Tessera, dict[str, str]]]:
    """A store of the requested kind, and the environment with which a machine reaches it."""
    url = request.getfixturevalue("dsn") if request.param == "postgres" else str(tmp_path / "shared.db")
    with tessera.open(url) as store:
        if request.param != "service":
            yield store, {"TESSERA_STORE": url}
            return
        with serving(url) as service:
            yield store, {"TESSERA_STORE": service.url, "TESSERA_KEY": store.issue_key(scopes=["admin"]).key}


@pytest.mark.external
@pytest.mark.parametrize(
    ("seed", "shared_store", "strategy"),
    [(seed, STORES[seed % 3], STRATEGIES[seed // 3 % 3]) for seed in SEEDS],
    indirect=["shared_store"],
)
@pytest.mark.usefixtures("new_interpreters")
def test_every_task_reaches_the_remote_exactly_once(
    project: Project,
    tmp_path: Path,
    seed: int,
    shared_store: tuple[tessera.Tessera, dict[str, str]],
    strategy: str,
) -> None:
    """With even seeds, the second machine loses power halfway and never comes back."""
    chance = random.Random(seed)
    (store, store_env) = shared_store
    overlaps = tmp_path / "overlaps"
    alone = f"flock -n -E 9 {tmp_path}/check.lock sleep 0.2; test $? != 9 || touch {overlaps}"
    check = RecordedCheck(tmp_path, alone)
    for name, needed in DEPENDENCIES.items():
        project.commit(f"needs/{name}", " ".join(needed))
    project.commit("swarm.toml", TEAM.format(strategy=strategy, check=check.command))
    remote = SharedRemote(project, tmp_path)
    start = remote.head()
    for queue in ("tasks", "tasks.landing"):
        store.define_queue(
            queue,
            backoff_base_seconds=0,
            max_attempts=10,
            heartbeat_seconds=60,
            lease_seconds=3_600,
            miss_limit=10,
        )
    for name in NAMES:
        needed = DEPENDENCIES.get(name, [])
        store.enqueue(queue="tasks", kind="task", brief={}, task_id=name, title=name, depends_on=needed)

    with ExitStack() as stack:
        machines = [
            stack.enter_context(closing(Machine(project, remote, tmp_path / name, store_env)))
            for name in ("first", "second")
        ]
        for step in range(1, KILLS + 1):
            for machine in machines:
                machine.start()
            until(
                lambda step=step: store.counts().queues["tasks"].done >= (3 if LONG else 2) * step,
                "tasks to finish",
            )
            until(lambda step=step: remote.try_push(f"colleague{step}.txt"), "the colleague's push")
            time.sleep(chance.uniform(0, 1))  # the random instant is what is tested
            chance.choice(machines).kill(chance.choice(VICTIMS), chance)
        if seed % 2 == 0:
            machines[-1].start()
            until(machines[-1].has_shared_its_work, "the work from before the machines met to be shared")
            machines[-1].close()
            _fail_leases(store, machines.pop())
        for machine in machines:
            machine.start()
        until(lambda: _is_drained(store), "all tasks to land", 300)
        for machine in machines:
            machine.stop()
            assert project.git("-C", str(machine.path), "status", "--porcelain") == ""
            assert list((machine.path / ".git" / "refs").rglob("*.lock")) == []
            assert remote.git("merge-base", "--is-ancestor", machine.head(), "main") == ""

    added = remote.git("log", "--first-parent", "-m", "--name-only", "--format=", f"{start}..main").split()
    expected = [f"{name}.txt" for name in NAMES] + [f"colleague{step + 1}.txt" for step in range(KILLS)]
    assert sorted(added) == sorted(expected)
    trailers = remote.git("log", "--first-parent", "--format=%(trailers:key=Task,valueonly)", "main").split()
    assert sorted(trailers) == NAMES
    check.assert_only_passed_trees(project, *remote.options, since=start)
    assert not overlaps.exists()
    counts = store.counts().queues
    assert counts["tasks"].done == len(NAMES)
    assert store.verify().findings == []


def _fail_leases(store: tessera.Tessera, machine: Machine) -> None:
    """End a dead machine's attempts as their expiry would. A short lease could also expire on a live one."""
    for task in store.find_tasks(state="leased").tasks:
        if task.worker and other_clones.is_own(task.worker, machine.path):
            with suppress(TesseraError):  # the machine's last request has ended the lease
                token = store.task(task.task_id).fencing_token
                store.submit(task.task_id, token, None, task.task_id, ok=False, error="lease expired")


def _is_drained(store: tessera.Tessera) -> bool:
    return not any(queue.ready or queue.leased or queue.waiting for queue in store.counts().queues.values())
