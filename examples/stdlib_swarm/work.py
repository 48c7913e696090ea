"""The logic for each task kind. Each function takes a lease and returns an action.

    package   request approval if needed, split into file tasks, then merge their outputs
    file      compute statistics for one source file
    imports   build the import graph of the files in the same wave
    report    combine all packages into one report

`tessera.Worker` performs the returned action, so this module only reads source files and never accesses the
store.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from examples.stdlib_swarm.package import LIBRARY, files_of, graph, merge, module_of
from examples.stdlib_swarm.report import report
from examples.stdlib_swarm.study import study
from tessera.models import Lease, Outcome
from tessera.worker import Park, Split

WAVE: Final = 99  # files per split: a split allows 100 children, and one is the imports task

APPROVAL: Final = {  # JSON Schema for the reviewer's answer; other input is rejected
    "type": "object",
    "properties": {"approved": {"type": "boolean"}, "note": {"type": "string", "maxLength": 200}},
    "required": ["approved"],
    "additionalProperties": False,
}


@dataclass(frozen=True, slots=True)
class Done:
    """An output to submit. `lines` is the number of source lines read, if any."""

    output: Any
    lines: int | None = None


Action = Done | Split | Park


def act(lease: Lease) -> Action:
    """Return the action for a lease. An exception fails the attempt, and the queue's retry policy applies."""
    return ACTS[lease.kind](lease)


def _package(lease: Lease) -> Action:
    """Process a package task. It runs several times: initially, after being resumed, and after each split."""
    package = lease.brief["package"]
    files = files_of(package)
    if lease.brief["ask_first"]:
        if not lease.inputs:
            question = f"{package} is large: {len(files)} files. Analyze them all?"
            return Park(question, input_schema=APPROVAL)
        answer = lease.inputs[-1].input
        if not answer["approved"]:
            return Done({**merge(package, [], []), "refused": answer.get("note", "no reason given")})

    studied = [child for child in lease.children if child.kind == "file"]
    if rest := files[len(studied) :]:
        return Split(_wave(package, rest[:WAVE], stumble_on=lease.brief["stumble_on"]))
    found = _outputs(lease.children, "file")
    graphs = _outputs(lease.children, "imports")
    return Done(merge(package, found, graphs, missing=len(studied) - len(found)))


def _wave(package: str, files: list[str], stumble_on: str | None) -> list[dict[str, Any]]:
    """Return one child task per file, plus an imports task that depends on them."""
    children: list[dict[str, Any]] = [
        {"kind": "file", "brief": {"file": file, "stumble": file == stumble_on}} for file in files
    ]
    after = list(range(len(files)))
    return [*children, {"kind": "imports", "brief": {"package": package}, "after": after}]


def _file(lease: Lease) -> Action:
    file = lease.brief["file"]
    if lease.brief["stumble"] and lease.failures == 0:
        raise OSError(f"{file} could not be read (simulated failure on the first attempt)")
    facts = study((LIBRARY / file).read_bytes(), *module_of(file))
    return Done(facts, lines=facts["lines"])


def _imports(lease: Lease) -> Action:
    """Build the import graph. The siblings listed in `after` arrive as the lease's dependencies."""
    return Done(graph(_outputs(lease.dependencies, "file"), lease.brief["package"]))


def _report(lease: Lease) -> Action:
    return Done(report(_outputs(lease.dependencies, "package")))


def _outputs(outcomes: Iterable[Outcome], kind: str) -> list[Any]:
    """Return the outputs of the successful tasks of one kind.

    Dead tasks have no output and are skipped. A lease also omits outputs that exceed its size limit, but the
    statistics of the whole library are far smaller than that.
    """
    return [outcome.output for outcome in outcomes if outcome.kind == kind and outcome.output is not None]


ACTS: Final[dict[str, Callable[[Lease], Action]]] = {
    "package": _package,
    "file": _file,
    "imports": _imports,
    "report": _report,
}
