"""Statements are called by name, so the check of imports does not see which layer they come from."""

import re
import tomllib
from pathlib import Path

from tessera.storage.catalogue import PACKAGE

FEATURES = PACKAGE / "features"
CALL = re.compile(r'\.(?:one|all|write\w*|save\w*)\(\s*"(\w+)"')


def depths() -> dict[str, int]:
    """Return the number of layers above each feature."""
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())
    contracts = project["tool"]["importlinter"]["contracts"]
    (layers,) = (each["layers"] for each in contracts if each.get("containers") == ["tessera.features"])
    return {feature: depth for depth, layer in enumerate(layers) for feature in layer.split(" | ")}


def test_a_feature_runs_only_its_own_statements_and_those_of_lower_layers() -> None:
    depth = depths()
    owners = {
        name: feature
        for feature in depth
        for path in (FEATURES / feature).rglob("statements.sql")
        for name in re.findall(r"-- name: (\w+)", path.read_text())
    }
    calls = {
        (feature, name)
        for feature in depth
        for path in (FEATURES / feature).rglob("*.py")
        for name in CALL.findall(path.read_text())
        if name in owners
    }
    misplaced = [
        f"move {name} from {owners[name]} to {feature} or a lower layer"
        for feature, name in sorted(calls)
        if owners[name] != feature and depth[owners[name]] <= depth[feature]
    ]

    assert len(calls) > len(owners) / 2
    assert misplaced == []
