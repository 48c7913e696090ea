"""Leader election that decides which node (service process) sends alerts.

One node holds the sender role under a lease. If that node's process exits, another node on the same machine
takes over immediately. Nodes on other machines take over when the lease expires.
"""

from __future__ import annotations

import os
import platform
from pathlib import Path
from typing import Final

import psutil

from tessera.core.limits import ALERT_ROLE_SECONDS, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.monitoring.alerts.operations import ROLE
from tessera.monitoring.alerts.rows import NodeRole
from tessera.storage.port import Transaction

_BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"  # Linux only


def name_of_this_node(runtime: Runtime) -> str:
    """Return a unique name for this service process, to identify it in leader election.

    The name contains the machine, the process id, the process's start time and a random part.
    """
    return f"{_machine()} {os.getpid()} {_started(os.getpid())} {runtime.new_id('node_')}"


def has_ended(name: str) -> bool:
    """Return True if the service process identified by `name` ran on this machine and has exited."""
    machine, pid, started, _ = name.split(" ")
    return machine == _machine() and _started(int(pid)) != started


def _machine() -> str:
    """Return an identifier for this machine's current boot and PID namespace."""
    try:
        return Path(_BOOT_ID).read_text(encoding="ascii").strip() + "/" + os.readlink("/proc/self/ns/pid")
    except OSError:
        return f"{platform.node() or '-'}/{psutil.boot_time():.0f}".replace(" ", "-")  # for example on macOS


def _started(pid: int) -> str:
    try:
        return f"{psutil.Process(pid).create_time():.2f}"
    except PROCESS_ERRORS:
        return "-"


def role_is_free(tx: Transaction, runtime: Runtime, holder: str) -> bool:
    """Return True if the process named by `holder` may send alerts.

    Only one process sends alerts at a time. The result is False while another live process has an unexpired
    lease on that role.
    """
    role: NodeRole | None = tx.one("node_role", role=ROLE)
    return role is None or role.holder == holder or role.expires_at <= tx.now or has_ended(role.holder)


def take_role(tx: Transaction, runtime: Runtime, holder: str) -> bool:
    """Make the process named by `holder` the one that sends alerts, or renew its lease.

    Return False if another process already has that role.
    """
    if not role_is_free(tx, runtime, holder):
        return False
    expires_at = tx.now + ALERT_ROLE_SECONDS * SECOND_US
    tx.write("take_node_role", role=ROLE, holder=holder, expires_at=expires_at)
    return True


def leave_role(tx: Transaction, runtime: Runtime, holder: str) -> None:
    """Give up the role of sending alerts, so that another node can take over."""
    if holds_role(tx, holder):
        tx.write("leave_node_role", role=ROLE, holder=holder)


def holds_role(tx: Transaction, holder: str) -> bool:
    """Return True if `holder` names the service process that is in charge of sending alerts."""
    role: NodeRole | None = tx.one("node_role", role=ROLE)
    return role is not None and role.holder == holder
