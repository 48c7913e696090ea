"""Adapters, and a Node.js that is new enough for them, are installed with npm from a registry on loopback."""

from __future__ import annotations

import json
import os
import tarfile
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.repository.processes import npm_packages


@pytest.fixture
def registry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Serve an empty package for each build of Node.js."""
    with ThreadingHTTPServer(
        ("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)
    ) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        version = npm_packages.NODE_VERSION
        for name in npm_packages._NODE_PACKAGES.values():
            manifest = {"name": name, "version": version, "dist": {"tarball": f"{url}/{name}.tgz"}}
            (tmp_path / name).write_text(json.dumps({"name": name, "versions": {version: manifest}}))
            (tmp_path / "manifest").write_text(json.dumps(manifest))
            with tarfile.open(tmp_path / f"{name}.tgz", "w:gz") as archive:
                archive.add(tmp_path / "manifest", "package/package.json")
        env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "npm_config_registry": url}
        monkeypatch.setattr(os, "environ", env)
        threading.Thread(target=server.serve_forever).start()
        yield
        server.shutdown()


@pytest.mark.usefixtures("registry")
def test_a_package_is_installed_once_and_never_partly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(npm_packages, "NODE_MAJOR_MIN", 1_000)
    messages: list[str] = []

    node = npm_packages.node(messages.append)

    assert Path(node).is_relative_to(tmp_path)
    assert (Path(node).parents[1] / "package.json").exists()
    assert (npm_packages.node(messages.append), len(messages)) == (node, 1)
    with pytest.raises(InvalidRequest, match="could not install missing@1"):
        npm_packages.install("missing", "1", print, node)
    assert list(tmp_path.rglob("missing-1")) == []
