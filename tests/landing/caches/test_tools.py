"""Each cache that guesses what a result depends on is kept from the check."""

import json
from dataclasses import replace

import pytest

from tests.landing.caches import projects
from tests.landing.caches.projects import CACHE, Sample


def uv_with_own_keys(outside, url):
    sample = projects.uv(outside, url)
    sample.versions["pyproject.toml"] = (sample.harmless["pyproject.toml"], "")
    return sample


def go_with_own_variables(outside, url):
    sample = projects.go(outside, url)
    return replace(sample, check=f"GOFLAGS=-mod=mod GODEBUG=netdns=go {sample.check}")


def pnpm(outside, url):
    sample = projects.npm(outside, url)
    sample.files["pnpm-workspace.yaml"] = "dangerouslyAllowAllBuilds: true"
    return replace(
        sample, install="pnpm install --no-lockfile", env={"npm_config_store_dir": f"{CACHE}/pnpm"}
    )


def workspace_whose_test_reads_another_directory(files, check, env):
    root = {"name": "app", "workspaces": ["member"], "packageManager": "npm@11.0.0"}
    member = {"name": "member", "version": "1.0.0", "scripts": {"test": "grep price ../schema"}}
    packages = {"": root, "member": member, "node_modules/member": {"resolved": "member", "link": True}}
    documents = {
        "package.json": root,
        "member/package.json": member,
        "package-lock.json": {"name": "app", "lockfileVersion": 3, "packages": packages},
    }
    texts = {name: json.dumps(document) for name, document in (documents | files).items()}
    return Sample(texts, {"schema": ("name price", "name")}, check, env=env)


def turborepo(outside, url):
    env = {"TURBO_CACHE_DIR": f"{CACHE}/turbo", "TURBO_TELEMETRY_DISABLED": "1"}
    settings = {"turbo.json": {"tasks": {"test": {}}}}
    return workspace_whose_test_reads_another_directory(settings, "turbo run test", env)


def nx(outside, url):
    settings = {"nx.json": {"targetDefaults": {"test": {"cache": True}}}}
    env = {
        "NX_DAEMON": "false",
        "NX_CACHE_DIRECTORY": f"{CACHE}/nx",  # as its default in the user's home directory does, it persists
        "NX_WORKSPACE_DATA_DIRECTORY": f"{CACHE}/nx-data",
    }
    sample = workspace_whose_test_reads_another_directory(settings, "nx run-many -t test", env)
    return replace(
        sample, setup='mkdir node_modules && ln -s "$(dirname "$(command -v nx)")/../nx" node_modules'
    )


@pytest.mark.parametrize(
    ("sample_of", "broken"),
    [
        (projects.pip, "vendor/helper-1.tar.gz"),
        (projects.uv, "native.src"),
        (uv_with_own_keys, "native.src"),
        (projects.npm, "schema"),
        (projects.npm_vendored, "helper.tgz"),
        (pnpm, "schema"),
        (projects.go, "cmd/app/main.go"),
        (go_with_own_variables, "tool.sh"),
        (turborepo, "schema"),
        (nx, "schema"),
    ],
)
def test_an_earlier_pass_hides_no_break(scenario, sample_of, broken):
    subject = scenario(sample_of)
    assert subject.check_target().failure is None

    subject.commit({broken: subject.sample.versions[broken][1]})

    assert subject.check_target().failure


def test_only_an_installation_for_agents_is_compiled(scenario):
    subject = scenario(projects.uv)
    subject.sample.check = "ls .venv/lib/*/site-packages/__pycache__/greeting.*"

    assert subject.check_target().failure is None  # the agents get this one
    assert subject.check_target().failure


def test_an_agents_edit_of_a_dependency_stays_out_of_the_cache(scenario):
    subject = scenario(projects.uv)
    subject.run_agent("echo 'raise SystemExit' | tee -a .venv/lib/*/site-packages/greeting.py")

    assert subject.check_target().failure is None
