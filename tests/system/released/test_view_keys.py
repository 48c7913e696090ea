"""Version 0.5 knows no `view` scope, and shares a store with keys that have it."""

import subprocess
import sys

import pytest

import tessera
from tessera.core.errors import Unauthorized
from tests.service.running import HOST, serving
from tests.support.last_release import released_source

pytestmark = pytest.mark.usefixtures("new_interpreters")


OLD_PROGRAM = """
import sys
source, path = sys.argv[1:]
sys.path.insert(0, source)
import tessera
from tessera.errors import Unauthorized

assert tessera.__file__.startswith(source)
with tessera.open(path) as store:
    print("opened", flush=True)
    url, admin, viewer = sys.stdin.read().split()
    with tessera.open(url, key=admin) as client:
        assert client.keys()[-1].scopes == ["store", "view"]
    try:
        store.as_key(viewer).put_record("notes", "a", 1)
    except Unauthorized:
        store.revoke_key(store.keys()[-1].key_id)
"""


@pytest.mark.costly
def test_version_0_5_rejects_a_view_key_but_lists_and_revokes_it(tmp_path):
    source = released_source("0781d31c")
    path = str(tmp_path / "store.db")
    command = [sys.executable, "-c", OLD_PROGRAM, source, path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as old:
        assert old.stdout.readline() == "opened\n"
        with serving(tmp_path) as service:
            viewer = service.key(scopes=["view", "store"])
            old.communicate(f"http://{HOST}:{service.port} {service.admin} {viewer}")
    assert old.returncode == 0
    with tessera.open(path) as store, pytest.raises(Unauthorized):
        store.as_key(viewer).queues()
