"""The service's limit on open files."""

from __future__ import annotations

import asyncio
import errno
import os
import resource
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

import pytest

from tessera.server import lifecycle
from tessera.server.lifecycle import WANTED_FILES, WARNING_INTERVAL_SECONDS, OpenFilesMonitor
from tessera.testing import World
from tests.server.running import SERVE, read_reply, serving
from tests.support.waiting import until

FILES = 100
UNLIMITED = resource.RLIM_INFINITY
GET = b"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n"
WARNING = "out of file descriptors"


def under_ulimit(option: str) -> list[str]:
    return ["sh", "-c", f'ulimit {option} {FILES} && exec "$@"', "sh", *SERVE]


def test_the_service_accepts_more_connections_than_its_soft_limit(tmp_path: Path) -> None:
    with serving(tmp_path, program=under_ulimit("-Sn")) as service, ExitStack() as stack:
        clients = [stack.enter_context(service.raw(GET)) for _ in range(2 * FILES)]

        assert {read_reply(client).status for client in clients} == {200}
        assert WARNING not in service.log.read_text()


@pytest.mark.costly
def test_the_service_warns_at_its_hard_limit_and_recovers(tmp_path: Path) -> None:
    with serving(tmp_path, program=under_ulimit("-n")) as service:
        with ExitStack() as stack:
            for _ in range(2 * FILES):
                stack.enter_context(service.raw())
            until(lambda: WARNING in service.log.read_text())

        def is_healthy() -> bool:
            try:
                return service.get("/healthz").status == 200
            except ConnectionError:
                return False

        until(is_healthy)
        assert f"limit of {FILES} open files; raise it with `ulimit -n`" in service.log.read_text()


@pytest.mark.parametrize(
    ("soft", "hard", "system_max", "expected"),
    [
        pytest.param(1_024, 524_288, 1 << 30, WANTED_FILES, id="Linux"),
        pytest.param(1_024, 4_000, 1 << 30, 4_000, id="a low hard limit"),
        pytest.param(100_000, 524_288, 1 << 30, 100_000, id="a high soft limit"),
        pytest.param(UNLIMITED, UNLIMITED, 1 << 30, UNLIMITED, id="no limit"),
        pytest.param(256, UNLIMITED, 10_240, 8_192, id="macOS"),
        pytest.param(256, UNLIMITED, 0, 256, id="every change is refused"),
    ],
)
def test_the_limit_is_raised_as_far_as_allowed(soft: int, hard: int, system_max: int, expected: int) -> None:
    limits = [(soft, hard)]

    def setrlimit(_resource: int, new: tuple[int, int]) -> None:
        if new[0] > system_max:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(new)

    with patch.multiple(resource, getrlimit=lambda _: limits[-1], setrlimit=setrlimit):
        lifecycle.raise_open_files_limit()

    assert limits[-1] == (expected, hard)


@pytest.mark.parametrize(("number", "remedy"), [(errno.EMFILE, "ulimit -n"), (errno.ENFILE, "fs.file-max")])
def test_the_warning_is_repeated_once_a_minute(
    world: World, caplog: pytest.LogCaptureFixture, number: int, remedy: str
) -> None:
    async def sweep_for_two_minutes() -> None:
        monitor = OpenFilesMonitor(world.runtime())
        with patch.object(os, "open", side_effect=OSError(number, os.strerror(number))):
            for _ in range(2 * WARNING_INTERVAL_SECONDS):
                await monitor.poll()
                world.pass_seconds(1)

    asyncio.run(sweep_for_two_minutes())

    assert [WARNING in message and remedy in message for message in caplog.messages] == [True, True]
