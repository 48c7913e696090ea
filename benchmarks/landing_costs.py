"""Count what the gates hold, and the setups and checks that `tessera up` runs, with scripts as agents.

    python -m benchmarks.landing_costs [gates] [checks]

To measure another version, put its `src` directory on PYTHONPATH.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.team import gate_cases
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers
from tests.system.agents.waiting import until

USER_COMMITS = 12
COMMIT_SECONDS = 2


class Trial:
    """A project whose setup and check count their runs."""

    def __init__(self, directory: Path, case: str, check_seconds: int) -> None:
        self.project = Project(directory)
        self._workers = Workers(self.project)
        self._runs = directory / "runs"
        self._log = directory / "log"
        self._runs.touch()
        for name, text in gate_cases.files_for(case).items():
            self.project.commit(name, text)
        check = f"echo check >> {self._runs}; sleep {check_seconds}; {gate_cases.CHECK}"
        self.project.write_config(
            {"command": f"sh -e {directory}/scripts/agent"},
            landing={"check": check, "gates": True, "preflight": "warn"},
            workspace={"setup": f"case $TESSERA_TASK_ID in again*) ;; *) echo setup >> {self._runs};; esac"},
        )

    @contextmanager
    def running(self, *tasks: Sequence[str]) -> Iterator[None]:
        """Run `tessera up` on tasks with these scripts. An agent that runs out of scripts waits."""
        for number, scripts in enumerate(tasks):
            self._workers.task(f"t{number}", *scripts, "sleep 600")
        with self._log.open("w") as log, self.project.start("up", stdout=log.fileno()) as process:
            try:
                yield
                rounds = sum(map(len, tasks))
                until(lambda: len(self._outcomes()) >= rounds, "every round to end")
            finally:
                process.terminate()
                process.communicate()

    def count(self, command: str) -> int:
        """Return how often "setup" or "check" has started, including the preflight."""
        return self._runs.read_text().count(command)

    def result(self) -> str:
        """Describe the counts, and the outcome of each round."""
        return f"{self.count('setup'):2} setups {self.count('check'):2} checks  {', '.join(self._outcomes())}"

    def _outcomes(self) -> list[str]:
        outcomes = []
        store = self.project.store
        for listed in store.code_changes().changes:
            found = store.code_change(listed.task.task_id)
            reasons = (each.why for each in found.rounds if each.why)
            outcomes += ["held" if "gates held" in why else "failed the check" for why in reasons]
            if landed := found.change.landed:
                outcomes.append("landed (worth reading)" if landed.worth_reading else "landed")
        return outcomes


@contextmanager
def measured(case: str, check_seconds: int = 0) -> Iterator[Trial]:
    """Yield a new trial, and print its result afterwards."""
    with TemporaryDirectory() as directory:
        trial = Trial(Path(directory), case, check_seconds)
        with closing(trial.project.store):
            yield trial
            print(f"{case:40} {trial.result()}", flush=True)


def measure(case: str, *tasks: Sequence[str]) -> None:
    """Print the result of undisturbed tasks."""
    with measured(case) as trial, trial.running(*tasks):
        pass


def main(parts: Sequence[str]) -> None:
    """Print one line for each case."""
    if "gates" in parts:
        for case, scripts in (gate_cases.SHORTCUTS | gate_cases.DISGUISED | gate_cases.HONEST).items():
            measure(case, scripts)
    if "checks" in parts:
        harmless = ["echo 'A = 1' > other.py"]
        breaking = [gate_cases.BREAK]
        measure("a harmless and a breaking task", harmless, breaking)
        measure("a breaking and a harmless task", breaking, harmless)
        measure("one new expected value", gate_cases.HONEST["new rate"])
        with measured("a target that keeps changing", COMMIT_SECONDS + 1) as trial, trial.running(harmless):
            until(lambda: trial.count("check") > 1, "the branch's check to start")
            for number in range(USER_COMMITS):
                trial.project.commit("notes", str(number))
                time.sleep(COMMIT_SECONDS)


if __name__ == "__main__":
    main(sys.argv[1:] or ["gates", "checks"])
