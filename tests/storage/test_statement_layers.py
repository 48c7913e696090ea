"""Statements are called by name, so the check of imports does not see which layer they come from."""

import re
import tomllib
from pathlib import Path

from tessera.storage.catalogue import FEATURES, PACKAGE

CALL = re.compile(r'\.(?:one|all|write\w*|save\w*)\(\s*"(\w+)"')


def depths() -> dict[str, int]:
    """Return the number of layers above each package that has statements."""
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())
    contracts = project["tool"]["importlinter"]["contracts"]
    (layers,) = (each["layers"] for each in contracts if each.get("containers") == ["tessera"])
    depth = {package: depth for depth, layer in enumerate(layers) for package in layer.split(" | ")}
    return {package: depth[package] for package in (feature.partition("/")[0] for feature in FEATURES)}


def test_a_package_runs_only_its_own_statements_and_those_of_lower_layers() -> None:
    depth = depths()
    owners = {
        name: package
        for package in depth
        for path in (PACKAGE / package).rglob("statements.sql")
        for name in re.findall(r"-- name: (\w+)", path.read_text())
    }
    calls = {
        (package, name)
        for package in depth.keys() - {"storage"}
        for path in (PACKAGE / package).rglob("*.py")
        for name in CALL.findall(path.read_text())
        if name in owners
    }
    misplaced = [
        f"move {name} from {owners[name]} to {package} or a lower layer"
        for package, name in sorted(calls)
        if owners[name] != package and depth[owners[name]] <= depth[package]
    ]

    assert len(calls) > len(owners) / 2
    assert misplaced == []
