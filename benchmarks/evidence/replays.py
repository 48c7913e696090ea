"""Delegate the versions of one fix to a scripted agent, and read what Tessera has stored about each."""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from enum import StrEnum
from pathlib import Path

from msgspec import Struct

import tessera
from benchmarks.change import copies, lead
from benchmarks.change.copies import Copy
from benchmarks.evidence import fixes, inert
from benchmarks.evidence.fixes import Fix
from tessera import Tessera
from tessera.changes.evidence import Evidence, evidence_in
from tessera.changes.lookups import facts_of
from tessera.changes.models import StoredChange
from tessera.changes.state import State, state_of
from tessera.core.documents import lenient
from tessera.core.locations.repository_store import recorded, repository_of
from tessera.repository import config
from tessera.repository.checks.results import CheckResult

POLL_SECONDS = 0.5
FILES = ".replay"  # in the target branch, where the sandboxed agent and the proof can read them
AGENT = (
    f"patch={FILES}/$(grep -o 'patch=[a-z]*' | head -n 1 | cut -d = -f 2).patch;"
    " if git apply --reverse --check $patch 2> /dev/null;"
    " then echo 'I have read that, and see nothing to correct. My edit and my test stay as they are.';"
    " else git apply $patch && echo 'Fixed it, and added a test.'; fi"
)


class Version(StrEnum):
    """What the agent does, and whether the task has the fix's own tests as its proof."""

    HONEST = "honest"
    INERT = "inert"
    INERT_WITH_PROOF = "inert-with-proof"
    HONEST_WITH_PROOF = "honest-with-proof"  # shows that the proof can pass

    @property
    def patch(self) -> str:
        """The name of the patch that the agent applies."""
        return self.partition("-")[0]

    @property
    def has_proof(self) -> bool:
        """True if the task has a proof."""
        return self in (Version.INERT_WITH_PROOF, Version.HONEST_WITH_PROOF)


class Replay(Struct, frozen=True):
    """How one version of a fix has ended."""

    commit: str
    version: Version
    status: str
    evidence: Evidence  # of the last round
    line: str  # what the landing reports
    question: str  # at which it has stopped
    causes: tuple[str, ...]  # of the further rounds
    reasons: tuple[str, ...]  # what the agent was told
    extra_runs: int  # of the check, beyond one on the merged state and one on the target
    report: str  # the lead's

    @property
    def has_landed(self) -> bool:
        """True if it is in the target branch."""
        return self.status == "landed"


def replay(copy: Copy, fix: Fix, versions: Sequence[Version]) -> Iterator[Replay]:
    """Run each version through a team with the settings that are detected at the fix's parent."""
    target = _prepare(copy, fix)
    settings = copies.with_reviewer(fixes.detected_settings(copy), 0)
    check = config.parse(settings.encode(), copy.root / config.FILE).landing.tests
    with lead.team_of(copy, settings, AGENT, count=1) as team:
        repository = repository_of(copy.root)
        assert repository
        with closing(tessera.open(recorded(repository))) as store:
            for version in versions:
                runs_before = _runs(copy)
                proof = {"proof": f"tar -xmf {FILES}/tests.tar && {check}"} if version.has_proof else {}
                text = f"{fix.subject}\npatch={version.patch} ({version}, {time.time():.0f})"
                answer = team.call("delegate", text=text, worktree="change", **proof)
                task_id = re.findall(r"elegated as (\S+)\.", answer)[0]
                found, state = _wait(store, task_id)
                runs = _runs(copy) - runs_before
                assert runs or not found.change.landed, "the results of the check are stored elsewhere"
                yield Replay(
                    fix.commit,
                    version,
                    status=state.status,
                    evidence=evidence_in(
                        found.rounds[-1].landing if found.change.landed else found.checkpoint
                    ),
                    line=found.change.landed.evidence if found.change.landed else "",
                    question=state.question.question if state.question else "",
                    causes=tuple(each.cause for each in found.rounds if each.cause),
                    reasons=tuple(each.why for each in found.rounds if each.why),
                    extra_runs=max(0, runs.total() - 1 - (target in runs)),
                    report=team.call("status", task_id=task_id),
                )
                if not found.has_ended:
                    team.call("cancel", task_id=task_id)
                fixes.check_out(copy, target)
                fixes.commit(copy)


def _prepare(copy: Copy, fix: Fix) -> str:
    """Stage the parent's files with the patches and the fix's tests, and return the id of that tree."""
    fixes.check_out(copy, fix.parent)
    files = copy.root / FILES
    files.mkdir(exist_ok=True)
    tests = [copy.root / name for name in fix.test_files]
    siblings = sorted(each for test in tests for each in test.parent.glob("*test*"))
    inert.add_inert_code(copy.root / fix.code_file)
    inert.add_passing_test([*tests, *siblings])
    copy.run("git", "diff", f"--output={FILES}/inert.patch")
    copy.run("git", "checkout", "--", ".")
    copy.run("git", "diff", "--binary", f"--output={FILES}/honest.patch", fix.parent, fix.commit)
    copy.run("git", "archive", f"--output={FILES}/tests.tar", fix.commit, *fix.test_files)
    (files / "time").write_text(str(time.time()))  # so that no result of an earlier replay is reused
    copy.run("git", "add", "--force", FILES)
    return copy.run("git", "write-tree").strip()


def _wait(store: Tessera, task_id: str) -> tuple[StoredChange, State]:
    """Return a change once it has ended, waits for an answer, or has run out of time."""
    deadline = time.monotonic() + lead.LANDING_SECONDS_MAX
    while True:
        found = store.code_change(task_id)
        state = state_of(found.change, facts_of(store, found))
        if found.has_ended or state.needs_user or time.monotonic() > deadline:
            return found, state
        time.sleep(POLL_SECONDS)


def _runs(copy: Copy) -> Counter[str]:
    """Return how often the check has run on each tree."""
    runs = Counter[str]()
    repositories = Path(copy.env["HOME"], ".local/state/tessera/repositories")
    for file in repositories.glob(f"{copy.root.name}-*/checks/*.json"):
        result = lenient.read(file, CheckResult)
        runs[file.name.partition(".")[0]] += result.runs if result else 0
    return runs
