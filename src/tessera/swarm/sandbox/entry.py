"""The last step before a confined command: restore its signals and variables, and execute it.

This file runs as a script at every start, so it imports as little as possible.
"""

import os
import signal
import sys

DEFERRED = "TESSERA_DEFERRED_"  # see `backend.deferred`


def execute(argv: list[str]) -> int:
    """Replace this process with a command. If that fails, return the exit code that a shell would."""
    for name in ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGPIPE", "SIGXFSZ"):
        signal.signal(getattr(signal, name), signal.SIG_DFL)
    env = {name.removeprefix(DEFERRED): value for name, value in os.environ.items()}
    try:
        os.execvpe(argv[0], argv, env)  # noqa: S606
    except OSError as error:
        sys.stderr.write(f"cannot run {argv[0]} in the sandbox: {error.strerror}\n")
        return 127 if isinstance(error, FileNotFoundError) else 126


if __name__ == "__main__":
    sys.exit(execute(sys.argv[1:]))
