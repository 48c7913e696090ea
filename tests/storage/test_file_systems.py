"""Stores on file systems that may not share locks or memory. Mounting needs root, so the table is a file."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.storage import disk_checks
from tessera.testing import LoopThread
from tessera.wake import doctor as wake_doctor
from tessera.wake.client import Client
from tessera.wake.storage.store import Store

Mount = Callable[..., str]


@pytest.fixture
def mount(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mount:
    """A function that lists a directory in the mount table, and returns a store's path in it."""
    table = tmp_path / "mountinfo"
    table.write_bytes(b"1 0 999:0 / / rw - ext4 /dev/vda rw\n2 1 999:1 / /caf\xe9 rw - nfs4  rw\n")
    monkeypatch.setattr(disk_checks, "MOUNT_TABLE", str(table))
    own = tmp_path.stat().st_dev

    def add(kind: str, name: str = "my share", device: str = f"{os.major(own)}:{os.minor(own)}") -> str:
        (tmp_path / name).mkdir(exist_ok=True, parents=True)
        escaped = str(tmp_path / name).replace(" ", r"\040")
        with table.open("a") as lines:
            lines.write(f"3 1 {device} /bound {escaped} rw shared:1 - {kind} source rw\n")
        return str(tmp_path / name / "store.db")

    return add


@pytest.mark.parametrize(
    "kind", ["virtiofs", "9p", "fuse", "fuseblk", "fuse.grpcfuse", "fakeowner", "vboxsf", "nfs4", "cifs"]
)
def test_shared_kinds(mount: Mount, kind: str) -> None:
    assert f"({kind})" in disk_checks.file_system_risk(mount(kind))


@pytest.mark.parametrize("kind", ["ext4", "xfs", "btrfs", "zfs", "overlay", "tmpfs"])
def test_a_volume_inside_a_share_is_safe(mount: Mount, kind: str) -> None:
    path = mount(kind, "my share/volume")
    mount("virtiofs")
    assert disk_checks.file_system_risk(path) is None


def test_the_visible_mount_decides(mount: Mount, tmp_path: Path) -> None:
    hidden = mount("ext4", "my share/hidden", "999:2")
    mount("autofs")
    (tmp_path / "link.db").symlink_to(mount("nfs"))

    assert disk_checks.file_system_risk(hidden)
    assert disk_checks.file_system_risk(str(tmp_path / "link.db"))
    assert disk_checks.file_system_risk(mount("fakeowner", "stacked", "999:3"))
    assert disk_checks.file_system_risk(str(tmp_path / "my share.db")) is None


def test_a_store_opens_without_a_mount_table(mount: Mount) -> None:
    path = mount("9p")
    os.remove(disk_checks.MOUNT_TABLE)
    tessera.open(path).close()
    assert tessera.doctor(path).ok


@pytest.mark.parametrize("kind", ["apfs", "smbfs", "macfuse", "AppleVirtIOFS"])
def test_macos(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The path is in /proc, because that is never on the root's device."""
    mounts = [SimpleNamespace(mountpoint="/System/Volumes/Data/Proc", fstype=kind)]
    monkeypatch.setattr(psutil, "disk_partitions", lambda **_: mounts)
    monkeypatch.setattr(disk_checks, "sys", SimpleNamespace(platform="darwin"))
    assert (disk_checks.file_system_risk("/proc/store.db") is None) == (kind == "apfs")


OPENERS = {
    "library": tessera.open,
    "app": lambda path: tessera.App(path).store,
    "service": lambda path: LoopThread(path, real_runtime()),
    "wake": lambda path: Store(path, real_runtime()),
}


@pytest.mark.parametrize("opener", OPENERS)
def test_opening_warns_once(mount: Mount, opener: str, caplog: pytest.LogCaptureFixture) -> None:
    path = mount("virtiofs")
    for _ in range(2):
        OPENERS[opener](path).close()

    (warning,) = caplog.messages
    assert path in warning
    assert "named volume" in warning


@pytest.mark.costly
def test_a_command_warns_and_continues_and_doctor_fails(mount: Mount) -> None:
    path = mount("fuse")
    program = (
        f"import runpy, {disk_checks.__name__} as module\n"
        f"module.MOUNT_TABLE = {disk_checks.MOUNT_TABLE!r}\n"
        "runpy.run_module('tessera', run_name='__main__')"
    )
    command = [sys.executable, "-W", "error", "-c", program, "queues", "define", "q", "--store", path]
    finished = subprocess.run(command, capture_output=True, text=True, check=True)
    diagnosis = tessera.doctor(path)

    assert finished.stderr.count("writes can be lost") == 1
    assert not diagnosis.ok
    assert disk_checks.FILE_SYSTEM_REMEDY in [
        advice.do for advice in diagnosis.advice if advice.level == "act"
    ]


def test_wake_doctor_fails(mount: Mount, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TESSERA_WAKE_STATE", os.path.dirname(mount("9p")))
    finding = wake_doctor.examine(Client(tmp_path / "socket"), real_runtime())[0]
    assert not finding.ok
    assert "TESSERA_WAKE_STATE" in finding.detail
