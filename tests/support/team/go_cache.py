"""A Go cache that the tests of one process share."""

import os
import subprocess

import pytest


@pytest.fixture(scope="session")
def compiled_go(tmp_path_factory):
    """Return a function that returns a Go cache with only the standard library, which takes long to build."""
    cache = tmp_path_factory.mktemp("go")

    def build():
        if not any(cache.iterdir()):
            command = ["go", "build", "testing/internal/testdeps", "os/exec"]
            subprocess.run(command, env=os.environ | {"GOCACHE": str(cache)}, cwd=cache, check=True)
        return cache

    return build
