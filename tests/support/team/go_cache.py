"""A Go cache that the tests of one run share."""

import functools
import os
import subprocess

import pytest

from tessera.core.system.file_lock import locked


@pytest.fixture(scope="session")
def compiled_go(tmp_path_factory, request):
    """Return a function that returns a Go cache with the standard library, which takes long to build."""
    own = tmp_path_factory.getbasetemp()
    cache = (own.parent if hasattr(request.config, "workerinput") else own) / "go"

    @functools.cache
    def build():
        cache.mkdir(exist_ok=True)
        command = ["go", "build", "testing/internal/testdeps", "os/exec"]
        with locked(cache.with_suffix(".lock")):
            subprocess.run(command, env=os.environ | {"GOCACHE": str(cache)}, cwd=cache, check=True)
        return cache

    return build
