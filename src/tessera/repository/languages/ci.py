"""Read a project's CI, to complete the detected commands and to list what the check leaves out.

It reads GitHub, Gitea and Forgejo Actions, and GitLab CI. A workflow can do anything, so only commands of a
known form are adopted.

The *check* is the test command that a change must pass, and a `Toolchain` has a project's setup and check
commands. A CI command is *portable* if it can run as it is outside CI.
"""

from __future__ import annotations

import posixpath
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

import yaml

from tessera.agent_programs.record import table
from tessera.core.text.safe_text import shortened
from tessera.repository.languages.jobs import DELIVERY, HOUSEKEEPING, Job, JobCommand, Script
from tessera.repository.languages.registry import LANGUAGES
from tessera.repository.languages.toolchain import MAKEFILES, Directory, Toolchain, strings

GAP_CHARS_MAX: Final = 100
GAPS_MAX: Final = 20
_GITLAB: Final = ".gitlab-ci.yml"
_WORKFLOW: Final = re.compile(r"\.(github|gitea|forgejo)/workflows/[^/]+\.ya?ml|\.gitlab-ci\.yml")
_OTHER_CI: Final = (
    *(".travis.yml", ".circleci/config.yml", "azure-pipelines.yml", "Jenkinsfile", "bitbucket-pipelines.yml"),
    *(".buildkite/pipeline.yml", ".drone.yml", ".woodpecker.yml", ".cirrus.yml"),
)
_EVENTS: Final = frozenset(("push", "pull_request", "merge_group", "workflow_call"))
_RARE_EVENT: Final = re.compile(r"== *'(schedule|workflow_dispatch|release)'|refs/tags|\.labels\b")
_SPECIAL_TOOLS: Final = re.compile(
    r"(?i)\b(nightly|beta|miri|sanitizers?|[atm]san|wasm\w*|cross|qemu|fuzz\w*)\b"
)
_STARTS_CONTAINER: Final = re.compile(r"\bdocker([ -]compose\b.* up| run)\b")
_SECRET: Final = re.compile(r"(?i)secrets\.(?!github_token|codecov|coveralls)")
_OTHER_SYSTEM: Final = re.compile(r"windows|macos", re.I)
_CACHE_MISS: Final = re.compile(r"[${ ]*steps\.[\w-]+\.outputs\.cache-hit *!= *'true'[ }]*")
_CONTEXT: Final = re.compile(r"(^|&&|;)\s*(if|for|while|until|case|cd|pushd)\b|<<|\{$", re.M)
_LITERAL: Final = re.compile(r"""([\w ./=:,@+\[\]-]|'[\w ./=:,<>!~\[\]-]*'|"[\w ./=:,<>!~\[\]-]*")+""")
_RUNS_RECIPE: Final = re.compile(r"^(?P<program>just|make) (\w+=.* )?(?P<name>\w[\w-]*)$", re.M)
_RECIPE_FILES: Final = {"just": ("justfile", "Justfile", ".justfile"), "make": MAKEFILES}
_REPORTING: Final = r" --(cov|junit)[\w-]*(=[^\s'\"]*| [\w.][^\s'\"]*)?(?= |$)| (-[qv]+|--verbose)(?= |$)"
_OTHER_TEST: Final = re.compile(
    r"((\./)?(mvnw?|gradlew?)|make|just|dotnet|mix|swift|deno)( -\S+)* (tests?|check|verify)( -\S+)*$"
    r"|((ba)?sh |\./)(\S*/)?(run[-_]?|unit)?tests?(\.sh)?$"
)
_VERIFIES: Final = re.compile(
    r"test|lint|check(?!out)|\b(mypy|pyright|ruff|flake8|black|isort|format|fmt|prettier|clippy|vet|tsc|types"
    r"|[tn]ox|pre-commit|e2e|valgrind|verify|cover)\b"
)
_KNOWN_CHECKS: Final = "|".join(f"{language.ci.tests}|{language.ci.linters}" for language in LANGUAGES)


def read_jobs(root: Directory, project: Directory | None = None) -> Iterator[Job]:
    """Yield the jobs that run for a change, except those that deliver it. Invalid files are skipped.

    Only the commands that run in the directory of `project` are portable. Default: the root.
    """
    project = project or root
    for file in sorted(filter(_WORKFLOW.fullmatch, root.files)):
        with suppress(yaml.YAMLError, RecursionError, ValueError, OverflowError):
            # This loader builds only strings, lists and dicts. Others read the key `on` as True.
            workflow = table(yaml.load(root.text(file), yaml.BaseLoader))  # noqa: S506
            for name, job in _jobs(file, workflow).items():
                if table(job) and "environment" not in job and not DELIVERY.search(name):
                    steps = _steps(project, workflow, job)
                    services = strings((workflow | table(workflow, "default") | job).get("services"))
                    is_ordinary = not services and _is_ordinary(name, job)
                    yield Job(file, name, steps, services, strings(job.get("uses")), is_ordinary)


def is_used(root: Directory) -> bool:
    """Return True if a repository has settings for CI, even of a kind that cannot be read."""
    return any(name in _OTHER_CI or _WORKFLOW.fullmatch(name) for name in root.files)


def jobs_in(root: Directory, project: Directory) -> list[Job]:
    """Return the jobs with commands for a project below the root, reduced to those commands."""
    return [
        job._replace(steps=steps)
        for job in read_jobs(root, project)
        if (steps := [step for step in job.steps if step.is_portable])
    ]


def _jobs(file: str, workflow: dict[str, Any]) -> dict[str, Any]:
    """Return a workflow's jobs by name, or none if it does not run for changes."""
    if file == _GITLAB:
        return {name: job for name, job in workflow.items() if not name.startswith(".")}
    events = _EVENTS.intersection(strings(workflow.get("on")))
    has_delivery_name = DELIVERY.search(file.replace("push", ""))
    is_delivery = has_delivery_name or list(table(workflow, "on", "push")) == ["tags"]
    return table(workflow, "jobs") if events - ({"push", "workflow_call"} if is_delivery else set()) else {}


def _is_ordinary(name: str, job: dict[str, Any]) -> bool:
    """Return False for a job that is optional or rare, or that seems to need special tools."""
    is_optional = (
        "true" in (job.get("continue-on-error"), job.get("allow_failure")) or job.get("when") == "manual"
    )
    if is_optional or job.keys() & {"extends", "<<"} or _RARE_EVENT.search(str(job.get("if"))):
        return False
    steps = list(map(table, job["steps"])) if isinstance(job.get("steps"), list) else []
    values = [name, job.get("image"), job.get("container")]
    values += (value for step in steps for value in (step.get("uses"), *table(step, "with").values()))
    commands = " ".join(text for step in steps for text in strings(step.get("run")))
    has_special_tools = any(_SPECIAL_TOOLS.search(text) for value in values for text in strings(value))
    return not (has_special_tools or _STARTS_CONTAINER.search(commands))


def _steps(root: Directory, workflow: dict[str, Any], job: dict[str, Any]) -> list[JobCommand]:
    steps = [step for script in _scripts(root, workflow, job) for step in _commands(script)]
    commands = [step.command for step in steps]
    inner = [script for language in LANGUAGES for script in language.ci.expand(root, commands)]
    return [*steps, *(step for script in inner for step in _commands(script))]


def _scripts(root: Directory, workflow: dict[str, Any], job: dict[str, Any]) -> Iterator[Script]:
    before = (workflow | table(workflow, "default") | job).get("before_script")
    listed = (
        job["steps"]
        if isinstance(job.get("steps"), list)
        else [{"run": strings(before) + strings(job.get("script"))}]
    )
    for step in map(table, listed):
        settings = table(workflow, "defaults", "run") | table(job, "defaults", "run") | step
        is_portable = (
            "continue-on-error" not in step
            and ("if" not in step or bool(_CACHE_MISS.fullmatch(str(step["if"]))))
            and posixpath.normpath(str(settings.get("working-directory", "."))) == root.name
            and not any(map(_OTHER_SYSTEM.match, strings(job.get("runs-on"))))
            and not any(map(DELIVERY.search, strings(step.get("name"))))
            and not _SECRET.search(str(step.get("env")))
        )
        env = table(workflow, "env") | table(job, "variables") | table(job, "env") | table(step, "env")
        script = "\n".join(strings(step.get("run"))) or _command_of_action(step)
        script = _RUNS_RECIPE.sub(lambda call: _with_recipe(root, call), script)
        for pattern, replacement in (rewrite for language in LANGUAGES for rewrite in language.ci.rewrites):
            script = re.sub(pattern, replacement, script)
        yield Script(script, env, is_portable)


def _command_of_action(step: dict[str, Any]) -> str:
    """Return the command that a step's action runs, or "" if that is not known."""
    name = str(step.get("uses")).partition("@")[0]
    template = "".join(language.ci.actions.get(name, "") for language in LANGUAGES)
    return template.format_map(defaultdict(str, table(step, "with"))).replace("\n", " ")


def _with_recipe(root: Directory, call: re.Match[str]) -> str:
    """Put a recipe's commands before its call. Make can be the check itself, so it adds only installs."""
    file = root.first(*_RECIPE_FILES[call["program"]]) or ""
    recipe = re.search(rf"(?m)^@?{call['name']}( .*)?:(?!=).*((?:\n[ \t].*)+)", root.text(file))
    if recipe is None:
        return call[0]
    body = re.sub(r"(?m)^\s+@?", "", recipe[2].replace("\\\n", " "))
    for name, default in re.findall(r"""(\w+)=["']([^"']*)""", recipe[1] or ""):
        body = default.join(re.split(rf"\{{\{{ *{name} *\}}\}}", body))
    if _CONTEXT.search(body):
        return call[0]
    added = [body] if call["program"] == "just" else re.findall(r".*\b(?:install|sync)\b.*", body)
    return "\n".join([*added, call[0]])


def _commands(script: Script) -> Iterator[JobCommand]:
    names = [name for language in LANGUAGES for name in language.ci.variables]
    values = ((name, value) for name in names for value in strings(script.env.get(name)))
    variables = "".join(f"{name}={value} " for name, value in values if re.fullmatch(r"[\w./:]+", value))
    is_portable = script.is_portable and not _CONTEXT.search(script.text)
    for line in re.split(r"\n|&&", re.sub(r"(?m)(^|\s)#.*|\\\n", " ", script.text)):
        command = " ".join(line.split())
        if command and command.isprintable():
            usual = canonical(command)
            is_safe = bool(_LITERAL.fullmatch(usual)) and not DELIVERY.search(command)
            yield JobCommand(command, usual, is_portable and is_safe, variables)


def other_tests(jobs: Sequence[Job]) -> list[Toolchain]:
    """Return a toolchain for CI's first test command, if any, for a project whose tools were not detected."""
    return [
        Toolchain("CI", step.command.split()[0], job.file, check=(step.command,))
        for job in jobs
        for step in job.steps
        if step.is_portable and _LITERAL.fullmatch(step.command) and _OTHER_TEST.match(step.command)
    ][:1]


def not_covered(check: Sequence[str], root: Directory) -> list[str]:
    """Return the services, external workflows and verifying commands of CI that the check leaves out.

    `check` has the text of the check's commands, and of the recipes and scripts that they run.
    """
    parts = re.split(r"&&|\n", "\n".join(check))
    covered = {canonical(re.sub(r"^(\w+=\S* )+| --ignore=\S+", "", part.strip("()@ \t"))) for part in parts}
    gaps = list(dict.fromkeys(shortened(gap, GAP_CHARS_MAX) for gap in _left_out(covered, read_jobs(root))))
    gaps += (f"whatever {file} runs" for file in _OTHER_CI if file in root.files)
    more = [f"and {len(gaps) - GAPS_MAX:,} more"] if gaps[GAPS_MAX:] else []
    return gaps[:GAPS_MAX] + more


def _left_out(covered: Collection[str], jobs: Iterable[Job]) -> Iterator[str]:
    for job in jobs:
        yield from (f"tests that need the service {name!r}" for name in job.services)
        yield from (f"the workflow {name.split('@')[0]!r}" for name in job.calls if "@" in name)
        uses_cmake = "ctest" in covered and any(step.command.startswith("cmake") for step in job.steps)
        for step in job.steps:
            command = step.canonical
            is_covered = command in covered or (uses_cmake and re.match(r"cmake|make test$", command))
            verifies = _VERIFIES.search(command) or re.match(_KNOWN_CHECKS, command)
            if verifies and not HOUSEKEEPING.search(command) and not is_covered:
                yield step.command


def canonical(command: str) -> str:
    """Normalize a command, so that different ways to write it compare equal."""
    for pattern, replacement in (spelling for language in LANGUAGES for spelling in language.ci.spellings):
        command = re.sub(pattern, replacement, command)
    return re.sub(_REPORTING, "", command)
