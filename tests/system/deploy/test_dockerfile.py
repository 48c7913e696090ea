"""The commands in the Dockerfile and in its comments."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, STOP_SECONDS_MAX
from tests.cli.service_links import service_links
from tests.system.deploy.first_use import (
    PIPELINE,
    browse,
    finish_a_task,
    is_finished,
    key_in,
    run_the_pipeline,
)
from tests.system.deploy.host import ROOT, Host, documented, status_of, values_of
from tests.system.deploy.image import IMAGE

pytestmark = [pytest.mark.empty_database, pytest.mark.external]


def test_the_recipe_serves_every_client_and_keeps_its_data(host: Host) -> None:
    run = documented("Dockerfile", "docker run")
    command = run[run.index("serve") - 1 :]
    address, published, port = values_of("--publish", run)[0].split(":")
    assert (address, published, port) == ("127.0.0.1", IMAGE["EXPOSE"], IMAGE["EXPOSE"])
    assert values_of("--volume", run) == [f"tessera:{IMAGE['WORKDIR']}"]
    assert int(values_of("--stop-timeout", run)[0]) > STOP_SECONDS_MAX + DATABASE_WAIT_SECONDS_MAX
    assert "--env" not in run
    volume = host.path(IMAGE["VOLUME"])
    volume.mkdir()
    url = dict(word.split("=") for word in documented("Dockerfile", "export")[1:])["TESSERA_STORE"]

    container = host.start(command, cwd=volume)
    host.until_healthy(f"http://127.0.0.2:{port}")  # Docker does not forward to the container's 127.0.0.1
    key = key_in(host.run(documented("Dockerfile", "docker exec")[3:], cwd=volume))
    finish_a_task(host, url, key, "first")
    browse(url, key, "first")
    assert status_of(f"{url}/v1/queues") == 401

    for end in (host.stop, host.kill):
        end(container)
        container = host.start(command, {"TESSERA_MCP_HOSTS": "tessera"}, cwd=volume)
        host.until_healthy(url)
        assert is_finished(url, key, "first")
    finish_a_task(host, f"http://tessera:{port}", key, "from-another-container")


def test_the_image_is_exposed_only_with_an_edge_secret_or_on_request(host: Host, capfd) -> None:
    assert not IMAGE.keys() & {"ENV", "ENTRYPOINT"}, "apply these to the commands of the tests"
    command = json.loads(IMAGE["CMD"])
    env = {"TESSERA_HOST": "0.0.0.0"}
    with pytest.raises(subprocess.CalledProcessError):
        host.run(command, env, host.root)
    assert "refusing to serve without TLS" in capfd.readouterr().err

    host.start(command, env | {"TESSERA_EDGE_SECRET": "edge-secret"}, host.root)
    url = f"http://tessera:{IMAGE['EXPOSE']}"
    host.until_healthy(url)
    assert status_of(f"{url}/board") == 403
    assert status_of(f"{url}/board", headers={"x-edge-auth": "edge-secret"}) == 200


def test_the_service_and_workers_run_in_a_kubernetes_pod(host: Host) -> None:
    host.env |= service_links()
    url = f"http://localhost:{IMAGE['EXPOSE']}"
    host.start(json.loads(IMAGE["CMD"]), cwd=host.root)
    host.until_healthy(url)
    host.write("pipeline.py", PIPELINE)
    host.start(["tessera", "work", "pipeline:app", "--processes", "2"], cwd=host.root)
    key = key_in(host.run(documented("Dockerfile", "docker exec")[3:], cwd=host.root))
    run_the_pipeline(host, url, key)


@pytest.mark.slow
def test_the_installation_works_without_its_source(tmp_path: Path, dsn: str) -> None:
    source = tmp_path / "source"
    ignored = (ROOT / ".dockerignore").read_text().replace("**/", "").splitlines()
    shutil.copytree(ROOT, source, ignore=lambda path, _: _matching(Path(path), ignored))
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path], check=True)
    python = tmp_path / "bin/python"
    install = shlex.split(IMAGE["RUN"].split("&&")[0].replace("/source", str(source)))
    subprocess.run([sys.executable, "-m", "uv", *install, "--python", python], check=True)
    shutil.rmtree(source)
    subprocess.run([python.with_name("tessera"), "queues", "define", "q", "--store", dsn], check=True)


def _matching(directory: Path, patterns: list[str]) -> list[str]:
    return [path.name for pattern in patterns for path in ROOT.glob(pattern)] if directory == ROOT else []
