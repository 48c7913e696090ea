"""An executable model of conformance/spec.md. It imports nothing from the product.

Each `@operation` has the name and arguments of a library method. It updates the model and returns the
expected result, or raises `Refused`. Where the specification leaves a choice, such as a generated id or the
winner among resource groups, the operation reads the store's choice from `model.observed` and checks it.
"""

from tests.system.model.spec import (
    applications,
    bulk,
    claims,
    handover,
    jobs,
    leases,
    limits,
    lineage,
    records,
    retention,
    schedules,
    steps,
    tasks,
)
from tests.system.model.spec.state import OPERATIONS, Model

__all__ = [
    "OPERATIONS", "Model", "applications", "bulk", "claims", "handover", "jobs", "leases", "limits",
    "lineage", "records", "retention", "schedules", "steps", "tasks",
]  # fmt: skip
