"""Carry out the `propose_settings` tool: store an agent's proposal, try it in the sandbox, or apply it.

A proposal has new values for `swarm.toml`. It is tried by a *verification*: a run of the setup, the hooks and
the tests on the target branch, in another process. A digest identifies the settings that were verified.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

from tessera.api.untrusted import quote
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import last_lines
from tessera.repository.config import FILE, TeamConfig
from tessera.repository.git.checkout import HEADS, Checkout
from tessera.repository.git.clone import content_of
from tessera.repository.git.command import GitError
from tessera.team.setup import agreed_settings, edits
from tessera.team.started.records import (
    PROPOSABLE_SETTINGS,
    Proposal,
    Records,
    Repair,
    Repaired,
    Verification,
)
from tessera.team.supervisor import locks, verification_process
from tessera.team.verification.baseline import digest_of

WAIT_SECONDS: Final = 35  # Codex abandons a call after 60 seconds
POLL_SECONDS: Final = 0.1
LOG_CHARS_MAX: Final = 600
_RUNNING: Final = "It is still running."
_NEXT: Final = (
    "Propose other settings, or call again with these and ask_user, so that the user can accept them."
)


def repair(request: Repair, records: Records, runtime: Runtime) -> Repaired:
    """Carry out a request, and return the outcome or the problem as a text for the lead."""
    try:
        return Repaired(text=_Repair(records, runtime).run(request))
    except (TesseraError, GitError, OSError) as error:
        return Repaired(problem=redact(error.detail if isinstance(error, TesseraError) else str(error)))


class _Repair:
    def __init__(self, records: Records, runtime: Runtime) -> None:
        if refusal := records.refusal():
            raise InvalidRequest(refusal)
        self._records = records
        self._runtime = runtime
        self._consent, self._settings, _ = agreed_settings.approved(records)
        self._root = Path(self._consent.root)
        self._target = self._settings.landing.into or Checkout(Path.cwd()).current_branch()

    def run(self, request: Repair) -> str:
        proposal = request.proposal
        if request.step == "accept":
            edits.accept_proposal(self._records, self._consent, proposal)
            is_up = locks.is_held(locks.up_lock(self._root))
            restart = " They must restart `tessera up`, which has the earlier ones." if is_up else ""
            return f"The user has accepted the settings.{restart}\n{self._outcome_of_agreed_settings()}"
        if not proposal.settings:
            names = ", ".join(PROPOSABLE_SETTINGS)
            return (
                f"{self._outcome_of_agreed_settings()}\nRead {self._root / FILE}. You can propose: {names}."
            )
        if edits.with_proposal(self._settings, proposal) == self._settings:
            if request.step == "store":
                raise InvalidRequest("these settings are in effect already")
            return f"These settings are in effect already.\n{self._outcome_of_agreed_settings()}"
        self._records.save(proposal)
        return self._try(proposal) if request.step == "try" else ""

    def _outcome_of_agreed_settings(self) -> str:
        settings = agreed_settings.approved(self._records).settings
        return self._outcome(settings, self._records.verification, "Call again without settings")

    def _try(self, proposal: Proposal) -> str:
        tried = edits.for_trial(self._settings, proposal)
        if tried == self._settings:
            return (
                "Nothing was tried: before the user accepts, only the commands can be, and only in a"
                f" sandbox. {_NEXT}"
            )
        outcome = self._outcome(tried, self._records.trial, "Call again with the same settings")
        untried = ", ".join(name for name in proposal.settings if name not in edits.TRIED_SETTINGS)
        without = f", without {untried}, which the user must accept first" if untried else ""
        ending = "" if outcome.startswith(_RUNNING) else f"\n{_NEXT}"
        return f"A trial in the sandbox{without}. No setting has changed.\n{outcome}{ending}"

    def _outcome(self, settings: TeamConfig, read: Callable[[], Verification | None], again: str) -> str:
        """Describe the verification of the target's last commit with `settings`. Start it if necessary."""
        wanted = digest_of(settings), Checkout(self._root).git.resolve(HEADS + self._target)
        earlier = verification = read()
        if not (verification and (verification.settings, verification.commit) == wanted):
            has_ended = self._wait(
                verification_process.start(self._records, self._root, self._target, wanted[0])
            )
            verification = read()
            if not verification or verification == earlier:
                log = content_of(self._records.verification_log).decode(errors="replace").strip()
                state = "It has not finished." if has_ended else f"{_RUNNING} {again} to wait."
                return f"{state}\n{quote(redact(last_lines(log, LOG_CHARS_MAX)))}"
        output = verification.output and f"\nThe check's output ends with:\n{verification.output}"
        return quote(redact(verification.describe() + output or "The setup and the hooks work."))

    def _wait(self, is_running: Callable[[], bool]) -> bool:
        """Wait a while for a verification. Return True if it has ended."""
        until_us = self._runtime.elapsed_us() + WAIT_SECONDS * SECOND_US
        while is_running() and self._runtime.elapsed_us() < until_us:
            self._runtime.sleep(POLL_SECONDS)
        return not is_running()
