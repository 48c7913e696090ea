"""The `signing-key` command, and the output of `tessera verify COMMIT`.

A landing is the merge of an agent's branch. For each one, Tessera signs a statement of how the change was
made: the task, the agent, the checks and the approvals. A receipt is the hash of the task's submitted result.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.cli.common import options
from tessera.core.text.safe_text import visible
from tessera.repository.git.state_directory import signing_directory

if TYPE_CHECKING:
    from tessera.landing.provenance.statement import Run
    from tessera.landing.provenance.verification import Signed, Verification

_METHODS = {
    "merge-queue": "by the merge queue",
    "pull-request": "through a pull request",
    "tick": "as a tick in its plan",
    "found": "earlier: this commit already contained the work",
}


@click.command("signing-key")
@click.option("--rotate", is_flag=True, help="Replace the key. This machine still trusts its earlier keys.")
@click.option("--pem", is_flag=True, help="Print the key in PEM format, for other DSSE verifiers.")
@options.prints
def signing_key(emit: options.Body, rotate: bool, pem: bool) -> None:
    """Print the public key that verifies this machine's merges.

    When Tessera merges an agent's branch, it signs a record of the merge with this machine's private key.
    `tessera verify COMMIT` checks that signature with the public key.

    The key pair is created on first use. To trust the public key in another clone, run `git config --add
    tessera.trustedKey KEY` there. To trust it just once, use `tessera verify --trust KEY`.

    \b
    Example:
      tessera signing-key >> team-keys.txt
    """
    from tessera.landing.provenance import statement

    key = statement.public_key(statement.private_key(rotate=rotate))
    options.report(
        emit,
        {"public_key": key, "pem": statement.pem(key), "directory": str(signing_directory())},
        statement.pem(key).strip() if pem else key,
    )


def verify(revision: str, keys: Sequence[str], url: str | None, emit: options.Body) -> bool:
    """Check the signed merge records of the commits in `revision`, and print the result.

    Return True if every commit passed. If `url` is given, also compare the records with that store.
    """
    from tessera.landing.provenance import verification

    with nullcontext() if url is None else options.opened(url, None, makes=False) as store:
        result = verification.verify(Path.cwd(), revision, keys, store)
    options.report(emit, result, "\n".join(map(visible, _lines(result))))
    return result.ok


def _lines(result: Verification) -> Iterator[str]:
    for verdict in result.commits:
        titles = "; ".join(signed.statement.predicate.task.title for signed in verdict.statements)
        part = verdict.part_of and f"part of the landing {verdict.part_of[:12]}"
        yield f"{verdict.commit[:12]}  {verdict.status:8}  {verdict.problem or part or titles}"
        for signed in verdict.statements if len(result.commits) == 1 else ():
            yield ""
            yield from (f"  {label:13}{text}" for label, text in _details(signed) if text)
    yield ""
    if len(result.commits) > 1:
        counts = Counter(verdict.status for verdict in result.commits)
        yield (
            f"{counts['verified']:,} verified, {counts['missing']:,} without a statement,"
            f" {counts['failed']:,} failed."
        )
    if result.ok and result.receipts_compared:
        yield "The store has the same receipts."
    yield from (f"Signed by {key} ({why})." for key, why in result.keys.items())
    yield from (advice[0].upper() + advice[1:] for advice in result.advice)


def _details(signed: Signed) -> Iterator[tuple[str, str | None]]:
    facts = signed.statement.predicate
    # A statement has two subjects with one digest each: the commit, and then its tree.
    commit, tree = (next(iter(subject.digest.values())) for subject in signed.statement.subject)

    def describe(run: Run) -> str:
        where = f"{run.commit[:12]}, not on this commit"
        if run.commit == commit or run.tree == tree:
            where = "this commit" if run.commit == commit else "this commit's tree"
        return f"`{run.name}` {run.result} on {where}"

    receipt = facts.receipt
    yield "Task", f"{facts.task.title} ({facts.task.id})"
    yield "Landed", f"in {facts.into} {_METHODS[facts.method]}"
    yield "Pull request", facts.pull_request
    yield "Agent", facts.agent
    yield "Model", facts.model
    yield from (("Continued by", name) for name in facts.continued_by)
    yield from (("Repaired by", name) for name in facts.repaired_by)
    yield from (("Contributor", name) for name in facts.contributors)
    yield "Source", facts.source
    yield "Left out", facts.left_out
    yield "Receipt", f"{receipt.sha256} (fencing token {receipt.fencing_token})" if receipt else None
    yield "Check", describe(facts.check) if facts.check else "none recorded"
    yield from (("CI", describe(run)) for run in facts.ci)
    for approval in facts.approvals:
        place = "on the forge" if approval.via == "forge" else "in Tessera"
        yield (
            "Approved",
            f"by {approval.by} {place}" + (f", at {approval.commit[:12]}" if approval.commit else ""),
        )
    yield "Approved", None if facts.approvals else "no approval recorded"
    yield "Recorded", facts.recorded_at
