"""Complete a JavaScript project's check from its CI jobs."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from tessera.agent_programs.record import table
from tessera.repository.languages.javascript.projects import script_text
from tessera.repository.languages.jobs import DELIVERY, Job, testing_jobs
from tessera.repository.languages.language import CI
from tessera.repository.languages.toolchain import Directory, Toolchain

_TEST: Final = r"run (tests?|unit|spec|cover(age)?|vitest|jest|mocha)\b"
_BUILD: Final = r"run (build|compile|generate|codegen)([:-](?!doc|site)\S+)?$"
_BROWSER_TESTS: Final = re.compile(r"\b(playwright test|cypress (run|open)|wdio|testcafe|nightwatch)\b")


def _follow(toolchain: Toolchain, root: Directory, jobs: Sequence[Job]) -> Toolchain:
    """Return `toolchain` with the build and test scripts of the first CI job that runs its tests.

    The `test` script stays the check, unless it needs browsers and a job runs tests without them.
    """
    direct = [job for job in jobs if job.matching(_TEST)]
    for job in sorted(direct, key=lambda job: _needs_browsers(root, job)) or testing_jobs(jobs):
        tests = _scripts(toolchain, root, job, _TEST)
        avoids_browsers = _BROWSER_TESTS.search(toolchain.script) and not _needs_browsers(root, job)
        if toolchain.check and not (tests and avoids_browsers):
            tests = list(toolchain.check)
            script = toolchain.script
        else:
            script = "\n".join(script_text(root.json("package.json"), test.split()[-1]) for test in tests)
        check = tuple(dict.fromkeys([*_scripts(toolchain, root, job, _BUILD), *tests])) if tests else ()
        if direct or check != toolchain.check:
            return replace(toolchain, check=check, script=script, workflow=job.file)
    return toolchain


def _needs_browsers(root: Directory, job: Job) -> bool:
    package = root.json("package.json")
    texts = (script_text(package, step.canonical.split()[1]) for step in job.matching(_TEST))
    return any(map(_BROWSER_TESTS.search, texts))


def _scripts(toolchain: Toolchain, root: Directory, job: Job, pattern: str) -> list[str]:
    """Return commands for the scripts that match `pattern`, and that a job runs up to its last tests."""
    scripts = table(root.json("package.json"), "scripts")
    steps = [step for step in job.up_to_last(_TEST) if step.is_portable]
    names = [step.canonical.split()[1] for step in steps if re.match(pattern, step.canonical)]
    return [
        f"{toolchain.program} run {name}"
        for name in names
        if name in scripts
        and not any(DELIVERY.search(str(scripts.get(hook + name))) for hook in ("pre", "", "post"))
    ]


COMMANDS: Final = CI(
    tests=_TEST,
    spellings=[
        (r" --(workspaces|if-present)(?= |$)", ""),
        (r"^(npm|pnpm|yarn|bun) (run(-script)? )?", "run "),
    ],
    follow=_follow,
)
