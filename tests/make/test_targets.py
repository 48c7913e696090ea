"""CI runs every group, locally and on GitHub, and each job installs only its own tools."""

import re
import subprocess
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from make.runner.targets import FIRST_TIER, JOBS, TARGETS

ROOT = Path(__file__).parents[2]


def workflow_jobs(name):
    return yaml.safe_load((ROOT / ".github" / "workflows" / name).read_text())["jobs"]


def commands_of(target):
    command = ["make", "--dry-run", "--always-make", target]
    return subprocess.check_output(command, cwd=ROOT, text=True)


def test_ci_runs_each_group_whole_or_in_both_tiers():
    called = re.findall(r"(?m)^make (\S+)$", (ROOT / ".ci" / "run").read_text())
    groups = [group for target in called for group in TARGETS[target]]

    assert called[0] == "test"
    for whole in TARGETS["test-all"]:
        expected = [whole]
        if whole.name in FIRST_TIER:
            expected = [replace(whole, tier="first", processes=1), replace(whole, tier="rest")]
        assert [group for group in groups if group.name == whole.name] == expected


def test_a_pull_request_runs_every_group():
    called = workflow_jobs("ci.yml")["tests"]["strategy"]["matrix"]["target"]
    groups = [group for target in called for group in TARGETS[target]]

    assert [group for group in TARGETS["test-all"] if group not in groups] == []


def test_every_supported_python_is_tested_nightly():
    classifiers = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["classifiers"]
    supported = re.findall(r"Python :: (3\.\d+)", "\n".join(classifiers))

    assert workflow_jobs("nightly.yml")["pythons"]["strategy"]["matrix"]["python"] == supported


def test_the_first_tier_installs_only_python_packages():
    commands = commands_of("test")

    assert set(re.findall(r"'\.\[(.*?)\]'", commands)) == {"test"}
    assert re.findall(r"make\.programs|npm|unshare", commands) == []


@pytest.mark.parametrize("job", JOBS)
def test_a_job_installs_only_its_own_tools(job):
    commands = commands_of(f"test-{job}")

    assert set(re.findall(r"'\.\[test-(.*?)\]'", commands)) == {job}
    assert ("make.programs gitea" in commands) == (job == "team")
    assert (".venv/agents" in commands) == (job in ("agents", "team"))
