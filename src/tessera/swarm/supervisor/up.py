"""What `tessera up` makes ready, keeps running, and clears away."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.names import EFFECT_CLASSES
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.swarm.config import FILE, Swarm
from tessera.swarm.git.repository import BRANCHES, FOLDER, GitFailed, Repository
from tessera.swarm.landing import handler as landing
from tessera.swarm.runners.live import session
from tessera.swarm.runners.programs import program
from tessera.swarm.supervisor import leftovers, pages_key, parts
from tessera.swarm.supervisor import processes as supervisor
from tessera.swarm.supervisor.processes import Part, Signals

LEASE_SECONDS: Final = 3_600  # the longest there is: an agent stops and goes on at each lease's end
HEARTBEAT_SECONDS: Final = 10  # a worker learns by a heartbeat that its task was cancelled
MISS_LIMIT: Final = 10
UPKEEP_SECONDS: Final = 300  # between two looks at the key, and for leftovers
_PLAIN_WORD: Final = re.compile(r"\w[\w.-]*")  # no path, assignment or other syntax of the shell


class RunningSwarm:
    """The processes of one repository."""

    def __init__(
        self,
        swarm: Swarm,
        repository: Repository,
        store: Tessera,
        env: Mapping[str, str],
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        """Makes the queues that are missing. `env` names the store."""
        self._swarm = swarm
        self._repository = repository
        self._store = store
        self._say = say
        self._runtime = runtime
        self._into = swarm.landing.into or repository.current_branch()
        self._first_commit = repository.commit_of(self._into)
        remote = swarm.landing.push
        if remote and not {":", "/"} & {*remote} and remote not in repository.git("remote").split():
            raise InvalidRequest(f"{FILE}: push: this repository has no remote {remote!r}")
        if swarm.port and not parts.is_free(swarm.port):
            say(f"the port {swarm.port} is in use, so the pages cannot start: name another `port` in {FILE}")

        def processes(commands: parts.Commands) -> list[Part]:
            return [Part(name, words, env, runtime) for name, words in commands.items()]

        self._agents = processes(parts.agents(swarm, repository.root, self._into))
        self._parts = [
            *processes(parts.services(swarm, repository.root, env, runtime)),
            *self._agents,
            *processes(parts.landers(swarm, repository.root, self._into)),
        ]
        self._ended = {part.name for part in self._parts}  # and not cleared up after; at first by a kill
        self._upkeep_at_us = 0
        self._is_finishing = False
        self._landings = [landing.queue_for(queue) for queue in swarm.queues]
        there = {queue.name for queue in store.queues()}
        for queue in (*swarm.queues, *self._landings):
            if queue not in there:
                store.define_queue(
                    queue,
                    lease_seconds=LEASE_SECONDS,
                    heartbeat_seconds=HEARTBEAT_SECONDS,
                    miss_limit=MISS_LIMIT,
                )

    def run(self, signals: Signals, *, drain: bool) -> bool:
        """Keep all processes running until a signal; with `drain` until all tasks are done and have
        landed. Whether no task has died meanwhile.
        """
        self._say(f"branches land in {self._into}, after: {self._swarm.landing.check or 'no check'}")
        dead = self._dead()
        try:
            while not signals.stop.is_set():
                try:
                    if self._look(finish=signals.finish, drain=drain):
                        break
                except (Unavailable, GitFailed) as trouble:
                    self._say(f"trying again: {trouble}")
                signals.stop.wait(supervisor.LOOK_SECONDS)
        finally:
            supervisor.end_all(self._parts)
        self._ended = {part.name for part in self._parts}
        self._clear_up()
        leftovers.drop_merged(self._repository, self._into)
        for line in (*leftovers.report(self._repository, self._into), *self._summary()):
            self._say(line)
        return self._dead() <= dead

    def _dead(self) -> int:
        counts = self._store.counts().queues
        return sum(counts[name].dead for name in (*self._swarm.queues, *self._landings))

    def _look(self, *, finish: bool, drain: bool) -> bool:
        """Clear up after what has ended, and start what is due. Whether it is over."""
        if finish and not self._is_finishing:
            self._is_finishing = True
            for part in self._agents:
                part.let_finish()
            self._say("no further task begins: those at hand are finished, and land")
        self._ended |= {part.name for part in self._parts if part.has_ended(self._say)}
        if self._ended or self._runtime.elapsed_us() >= self._upkeep_at_us:
            self._clear_up()
            if pages_key.renew(self._store, self._repository, self._runtime.now_us()):
                self._say(f"a key for the pages is in {FOLDER}/{pages_key.FILE}")
            self._upkeep_at_us = self._runtime.elapsed_us() + UPKEEP_SECONDS * SECOND_US
        if (drain and self._is_drained()) or (finish and self._has_finished()):
            return True
        for part in self._parts:
            part.start_if_due()
        return False

    def _clear_up(self) -> None:
        leftovers.collect(self._store, self._repository)
        leftovers.give_back(self._store, self._ended)
        self._ended.clear()

    def _is_drained(self) -> bool:
        """Whether no task is left to be done, answered or landed."""
        counts = self._store.counts().queues
        named = (counts[name] for name in (*self._swarm.queues, *self._landings))
        return not any(one.ready or one.leased or one.waiting for one in named)

    def _has_finished(self) -> bool:
        """Whether the agents have ended, and their branches have landed or wait for a person."""
        if any(part.is_running for part in self._agents):
            return False
        return not any(map(self._is_landing, self._landings))

    def _is_landing(self, queue: str) -> bool:
        left = self._store.backlog(queue)
        if left.leased:
            return True
        asked = self._store.questions(queue=queue, open=True, limit=PAGE_MAX).questions
        held_up = sum(self._store.task(one.task_id).state == "ready" for one in asked)
        return left.ready > held_up

    def _summary(self) -> list[str]:
        since = f"{self._first_commit}..{self._into}"
        landed = self._repository.git(
            "rev-list", "--count", "--first-parent", f"--grep=^Merge {BRANCHES}", since
        )
        counts, lines = self._store.counts().queues, [f"branches that have landed in {self._into}: {landed}"]
        remote = self._swarm.landing.push
        with suppress(GitFailed):  # git knows nothing of the remote's branch
            if remote and self._repository.git(
                "rev-list", "-1", f"{remote}/{self._into}..{self._into}", "--"
            ):
                lines.append(f"{remote} does not have all of {self._into}: git push {remote} {self._into}")
        for queue, landings in zip(self._swarm.queues, self._landings, strict=True):
            has, dead = counts[queue], counts[queue].dead + counts[landings].dead
            costs = self._store.costs(queue)
            lines.append(
                f"{queue}: {has.done} done, {has.ready + has.leased + has.waiting} to do, {dead} dead;"
                f" {costs.total_usd:.2f} USD, {costs.tokens:,} tokens"
                + (". Why they died: tessera tasks failures" if dead else "")
            )
        return lines


def refuse_missing_programs(swarm: Swarm, say: Callable[[str], object]) -> None:
    """Refuse with `invalid_request` what would be started again and again. Installs missing adapters."""
    for one in swarm.agents:
        if one.live:
            session.check(one.runs)
        elif one.program is not None:
            program(one.program, say)
        elif _PLAIN_WORD.fullmatch(first := one.runs.split()[0]) and not _shell_knows(first):
            raise InvalidRequest(f"{FILE}: command: {first} is not installed, or not in the PATH")


def _shell_knows(word: str) -> bool:
    """Whether it is a program, or one of the shell's own words."""
    looked = subprocess.run(["/bin/sh", "-c", 'command -v "$0"', word], capture_output=True, check=False)  # noqa: S603
    return looked.returncode == 0


def refuse_tasks_for_nobody(tasks: Sequence[Mapping[str, Any]], swarm: Swarm) -> None:
    """Refuse with `invalid_request` a task whose effect class no agent of its queue takes."""
    for task in tasks:
        agents = [one for one in swarm.agents if task["queue"] in one.all_queues]
        effect = task.get("effect_class", "read")
        if not any(effect in (one.effect_classes or EFFECT_CLASSES) for one in agents):
            raise InvalidRequest(
                f"no agent in {FILE} takes tasks of the effect class {effect!r}: {task['brief']['do']!r}."
                " End the line with another one, such as effect=write-repo, or change effect_classes"
            )
