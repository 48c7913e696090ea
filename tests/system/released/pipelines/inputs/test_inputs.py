"""Pipelines whose steps captured or changed data end as before, if need be after `--reuse-changed`."""

from __future__ import annotations

import json
from contextlib import chdir
from pathlib import Path

import pytest

from tests.system.released.fixtures import since, unpack

ARCHIVES = {path.name.removesuffix(".tar.xz"): path for path in Path(__file__).parent.glob("*.tar.xz")}
# The pipelines that capture a time, a new id or a rotated key, or whose objects have one.
VOLATILE = (
    "captured_",
    "killed_",
    "agent_",
    "loop_over_",
    "object_with_key",
    "changed_object",
    "changed_separately",
)
# A replay cannot repeat their changes, which histories record from 0.9 on.
UNREPEATABLE = ("changed_argument_in_threads", "changed_capture_in_threads", "changed_global_dict")


@pytest.mark.external
@pytest.mark.parametrize("version", sorted(ARCHIVES))
def test_pipelines_finish_without_repeating_a_step(version: str, tmp_path: Path) -> None:
    from tests.system.released.pipelines.inputs.driver import (  # Pydantic AI would slow down collection
        finish,
        stopped,
    )

    stopped.clear()
    with chdir(unpack(ARCHIVES[version], tmp_path)):
        expected = json.loads(Path("finished.json").read_text())
        actual = finish(expected)

    differences = [
        f"{name}, {field}: {actual[name][field]} instead of {value}"
        for name, outcome in expected.items()
        for field, value in outcome.items()
        if actual[name][field] != value
    ]
    assert not differences, "\n".join(differences)
    others = {name for name in stopped if not name.startswith(VOLATILE)}
    assert others == set(UNREPEATABLE if version in since("0.9.0") else ())
