"""Start a command directly on one of the sandbox's backends."""

import os

from tessera.core.system.child_process import ChildProcess
from tessera.repository import config
from tessera.repository.sandbox import policy, toolchains
from tessera.repository.sandbox.policy import Mode, Policy
from tessera.repository.sandbox.sandbox import Sandbox

ENV = {"PATH": os.defpath}
# Holds a lock on the file `lock` until the end of its input, in a new session and without variables.
# `setsid --fork` can return before that session exists, so the command waits for a line from the daemon.
DAEMON = "exec 3<&0 4> lock; flock 4; env -i setsid --fork sh -c 'echo; read line <&3' | read detached"


def backend(network="open", **settings):
    return Sandbox.open(config.Sandbox(network=network, **settings), print).backend


def policy_for(directory, rules=(), secrets=()):
    system = [(path, Mode.READ) for path in toolchains.find({}, directory / "home", directory / "state")]
    paths, links = policy.resolve([*system, (directory, Mode.WRITE), *rules])
    return Policy(directory, directory / "tmp", paths, links, None, secrets)


def start(chosen, allowed, script, **streams):
    command = chosen.confine(allowed, ["sh", "-c", script], ENV)
    return ChildProcess(command.argv, env=command.env, cwd=allowed.directory, **streams)
