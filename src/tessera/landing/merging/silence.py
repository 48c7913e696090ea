"""Flag a landing whose check prints nothing, as the watchdog flags an idle agent."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.landing.merging.candidate import Candidate
from tessera.repository import blockers, config
from tessera.repository.git.repository import Repository
from tessera.repository.transcript import recording

SILENT_SECONDS_MAX: Final = 240.0
SILENCE_POLL_SECONDS: Final = 1.0


@contextmanager
def flagged_if_silent(repository: Repository, group: Sequence[Candidate]) -> Iterator[None]:
    """Context manager that keeps a question open for as long as the check of `group` is silent."""
    recorder = recording.current()
    runtime = repository.runtime
    context = group[0].context
    finished = threading.Event()

    def watch() -> None:
        volume = recorder.volume
        since_us = runtime.elapsed_us()
        flag = None
        while not finished.wait(SILENCE_POLL_SECONDS):
            if volume != (volume := recorder.volume):
                since_us = runtime.elapsed_us()
            seconds = (runtime.elapsed_us() - since_us) / SECOND_US
            with suppress(TesseraError):  # the next poll tries again
                if flag and seconds < SILENT_SECONDS_MAX:
                    context.store.answer(flag, None, withdraw=True)
                    flag = None
                elif not flag and seconds >= SILENT_SECONDS_MAX:
                    subject = {"kind": blockers.Kind.IDLE.value, "seconds": f"{seconds:.0f}"}
                    text = _silence_notice(repository, group[0], seconds)
                    flag = context.ask(text, purpose="problem", subject=subject).question_id
        if flag:
            with suppress(TesseraError):
                context.store.answer(flag, None, withdraw=True)

    thread = threading.Thread(target=watch, name="check-silence", daemon=True)
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()


def _silence_notice(repository: Repository, candidate: Candidate, seconds: float) -> str:
    landing = repository.landing
    return (
        f"{candidate.title}: its check has printed nothing for {seconds / 60:.0f} minutes, and other changes"
        f" wait for it. It may hang, or wait for input. It is stopped after {landing.timeout_seconds:g} s"
        f" (`timeout_seconds` in {config.FILE}). To see its output: tessera logs {candidate.task.task_id}"
    )
