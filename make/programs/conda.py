"""Install packages from conda-forge. As a script, lock their newest versions for this platform."""

from __future__ import annotations

import asyncio
import json
import os
import platform
from pathlib import Path

from make.programs.catalog import PROGRAMS, VENV

CHANNEL = "https://conda.anaconda.org/conda-forge/"
LOCK = Path(__file__).with_name(f"conda-{platform.system().lower()}-{platform.machine()}.lock")
GLIBC_MIN = "2.28"
Files = dict[str, str]  # the SHA-256 hash of each package, by its path in the channel


def locked(requirement: str) -> Files | None:
    """Return a requirement's packages, or None if it is not locked for this platform."""
    return json.loads(LOCK.read_text()).get(requirement) if LOCK.exists() else None


def resolve(requirement: str, *, standalone: bool) -> Files:
    """Return the newest package that meets a requirement, and its dependencies unless `standalone`."""
    import rattler

    system = rattler.VirtualPackage.detect(
        rattler.VirtualPackageOverrides(libc=rattler.Override.string(GLIBC_MIN))
    )
    records = asyncio.run(rattler.solve([CHANNEL], [requirement], virtual_packages=system))
    return {
        f"{record.subdir}/{record.file_name}": record.sha256.hex()
        for record in records
        if not standalone or record.name.normalized == requirement.split()[0]
    }


def install(requirement: str, prefix: Path, *, standalone: bool = False) -> None:
    """Install a requirement into `prefix`, verifying each hash. Resolve it first if it is not locked."""
    import rattler

    records = []
    for path, sha256 in (locked(requirement) or resolve(requirement, standalone=standalone)).items():
        subdir, file = path.split("/")
        name, version, build = file.removesuffix(".conda").removesuffix(".tar.bz2").rsplit("-", 2)
        package = rattler.PackageRecord(
            name, version, rattler.BuildString(build), 0, subdir, sha256=bytes.fromhex(sha256)
        )
        records.append(rattler.RepoDataRecord(package, file, CHANNEL + path, CHANNEL))
    asyncio.run(rattler.install(records, prefix, cache_dir=VENV / "conda-cache", show_progress=False))


if __name__ == "__main__":
    files = {
        one.conda: resolve(one.conda, standalone=one.standalone) for one in PROGRAMS.values() if one.conda
    }
    LOCK.write_text(json.dumps(files, indent=2, sort_keys=True) + "\n")
    os._exit(0)  # rattler's threads can crash the interpreter while it shuts down
