"""How the Landlock and wrapper backends are chosen, and how they start and end commands."""

import os
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.core.system.child_process import ChildProcess
from tessera.repository.processes import strays
from tessera.repository.sandbox.landlock_entry import kernel
from tessera.repository.sandbox.policy import Mode
from tests.repository.sandbox_commands import DAEMON, ENV, backend, policy_for, start
from tests.support.team.sandbox_scenario import is_unlocked
from tests.support.waiting import until


@pytest.fixture
def pipe():
    """The read end of a pipe that stays open during the test."""
    reader, writer = os.pipe()
    with open(reader) as file, open(writer, "w"):
        yield file


@pytest.mark.parametrize(
    ("abi", "settings", "cause"),
    [
        (2, {"backend": "landlock"}, "needs Linux 6.2"),
        (8, {}, 'through a Unix socket.*set `backend = "landlock"`'),
        (9, {"network": "packages"}, "ports but not hosts"),
        (9, {"network": "none"}, "ports but not hosts"),
        (9, {"network": ("example.invalid",)}, "ports but not hosts"),
        (9, {"wrapper": ("/bin/sh",), "network": "none"}, "cannot restrict its network"),
        (9, {"wrapper": ("/bin/sh",), "backend": "landlock"}, "remove either"),
        (9, {"wrapper": ("./relative",)}, "give an absolute path"),
    ],
)
def test_a_setting_that_cannot_be_enforced_is_refused(monkeypatch, tmp_path, abi, settings, cause):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(kernel, "landlock_abi", lambda: abi)
    with pytest.raises(InvalidRequest, match=cause):
        backend(**settings)


def test_landlock_is_the_fallback_and_names_what_an_old_kernel_lacks(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(kernel, "landlock_abi", lambda: 9)
    assert backend().name == "landlock"
    assert "before Linux" not in " ".join(backend().describe())

    monkeypatch.setattr(kernel, "landlock_abi", lambda: 4)
    description = " ".join(backend(backend="landlock").describe())

    assert "can signal your processes" in description
    assert "through Unix sockets" in description


@pytest.mark.external
@pytest.mark.parametrize("name", ["bubblewrap", "landlock"])
def test_a_daemon_outlives_its_command_but_not_its_worker(tmp_path, pipe, name):
    (tmp_path / "tmp").mkdir()
    with start(backend(backend=name), policy_for(tmp_path), f"{DAEMON}; exit 3", stdin=pipe) as process:
        assert process.exit_code() == 3
        assert not is_unlocked(tmp_path / "lock")

        process._watchdog._process.stdin.close()  # as the kernel does when the worker is killed

        until(lambda: is_unlocked(tmp_path / "lock"))


@pytest.mark.external
def test_landlock_ends_a_hidden_daemon_when_another_process_cleans_up(tmp_path, pipe):
    env = {**ENV, **strays.marks(tmp_path)}
    command = backend(backend="landlock").confine(policy_for(tmp_path), ["sh", "-c", DAEMON], env)
    with ChildProcess(command.argv, env=command.env, cwd=tmp_path, stdin=pipe) as process:
        assert process.exit_code() == 0

        strays.end_of_worktree(tmp_path, real_runtime())

        assert is_unlocked(tmp_path / "lock")


@pytest.mark.external
def test_landlock_passes_on_signals_and_exit_codes(tmp_path):
    landlock = backend(backend="landlock")
    allowed = policy_for(tmp_path)
    with start(landlock, allowed, "kill -s USR1 $$") as process:
        assert process.exit_code() == -signal.SIGUSR1

    script = "trap 'exit 7' TERM; : > ready; while :; do sleep 0.05; done"
    with start(landlock, allowed, script, stderr=subprocess.DEVNULL) as process:
        until((tmp_path / "ready").exists)
        process.signal(signal.SIGTERM)
        assert process.exit_code() == 7


@pytest.mark.external
def test_landlock_denies_shared_memory_that_holds_a_secret(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", "/tmp")
    landlock = backend(backend="landlock")
    for secrets, is_granted in (((), True), ((Path("/dev/shm/store.db"),), False)):
        command = landlock.confine(policy_for(tmp_path, secrets=secrets), ["true"], ENV)
        assert ("shared:/dev/shm" in command.argv) == is_granted


def test_a_wrapper_gets_the_paths_and_the_command_gets_only_its_variables(tmp_path, monkeypatch):
    work = tmp_path / "work"
    shared = tmp_path / "shared"
    wrapper = tmp_path / "wrapper"
    for directory in (work / "tmp", shared / "public", shared / "secret"):
        directory.mkdir(parents=True)
    (shared / "link").symlink_to("secret")
    wrapper.write_text(
        f'#!/bin/sh\nexec 3> {shlex.quote(str(tmp_path / "log"))}; echo "$PWD $DOCKER_HOST" >&3\n'
        'while [ "$1" != image ]; do echo "$1" >&3; shift; done; shift; FROM_IMAGE=kept exec "$@"\n'
    )
    wrapper.chmod(0o755)
    monkeypatch.setenv("DOCKER_HOST", "for-the-wrapper")
    chosen = backend(wrapper=(str(wrapper), "-v={read}:{read}:ro", "-v={write}:{write}", "image"))
    allowed = policy_for(work, [(shared, Mode.READ), (shared / "secret", Mode.HIDDEN)])
    token = "it's a\n$dummy"
    script = 'echo "$PWD $TOKEN ${DOCKER_HOST-unset} ${TESSERA_SANDBOX_ENV-unset} $FROM_IMAGE"'

    command = chosen.confine(allowed, ["sh", "-c", script], {**ENV, "TOKEN": token})
    output = subprocess.check_output(command.argv, env=command.env, cwd=work, text=True)

    assert output == f"{work} {token} unset unset kept\n"
    assert "dummy" not in " ".join(command.argv)
    context, *mounts = (tmp_path / "log").read_text().splitlines()
    assert context == "/ for-the-wrapper"
    ours = [mount.replace(str(tmp_path), "") for mount in mounts if str(tmp_path) in mount]
    assert ours == ["-v=/shared/public:/shared/public:ro", "-v=/work:/work"]
    assert "-v=/usr:/usr:ro" not in mounts
    temporary = chosen.temporary_directory(allowed)
    assert temporary.resolve() == work / "tmp"
    chosen.release(work)
    assert not temporary.exists()
    assert (work / "tmp").exists()
