"""The prediction of an operation's reads on D1."""

from __future__ import annotations

from itertools import pairwise

from tessera.monitoring.workflows.details import AskDetails
from tessera.monitoring.workflows.members import Member
from tessera.storage.d1.reads import ReadAhead
from tessera.storage.hints import Read


def test_a_request_may_have_cycles_and_long_chains() -> None:
    members = [Member(serial, f"t{serial}", "k", "ready", 0, 0, 0) for serial in range(2_000)]
    for parent, child in pairwise(members):
        child.parent = parent
        parent.children = [child]

    likely = ReadAhead([AskDetails(members, members)]).likely_after(Read("task", (0,)), ["serial"], ())

    assert [read.values for read in likely[:3]] == [(1,), (2,), (3,)]
