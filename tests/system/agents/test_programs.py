"""The environment in which the other tests here run the agent programs."""

from __future__ import annotations

import os

from tests.system.agents.homes import Home


def test_adapters_have_a_node_that_is_new_enough(home: Home) -> None:
    """The adapters run on Node.js 22 or later, even if the system's version is older."""
    code = (
        "from tessera.team.agents.launching.programs import find_program\n"
        "print(find_program('claude', print).command[0])"
    )
    version = home.run(home.run("python", "-c", code).strip(), "--version")
    assert int(version[1:].partition(".")[0]) >= 22


def test_programs_have_only_loopback(home: Home) -> None:
    """As root, as in CI, the programs run in a network namespace of their own. They always have a proxy."""
    code = "import socket; print(*(name for _, name in socket.if_nameindex()))"
    if os.geteuid() == 0:
        assert os.readlink("/proc/thread-self/ns/net") != os.readlink(f"/proc/{os.getppid()}/ns/net")
        assert home.run("python", "-c", code).split() == ["lo"]
    assert home.env["HTTPS_PROXY"] == home.model.url
