"""Python, with uv, Poetry or pip, and pytest or unittest."""

from __future__ import annotations

import os
from typing import Final

from tessera.repository.languages.language import Hosts, Language, Observed, Observer, observer_file
from tessera.repository.languages.python import caches, ci, projects
from tessera.repository.languages.syntax import SECTION, WHOLE, Syntax
from tessera.repository.runners.wrappers import Addition

PYPI: Final = ("pypi.org", "files.pythonhosted.org")
_HOSTS: Final = Hosts(
    registries={
        "pyproject.toml setup.py setup.cfg *requirements*.txt Pipfile tox.ini .pre-commit-config.yaml": PYPI,
        "uv.lock": (*PYPI, "releases.astral.sh"),  # Python itself
    },
    downloads={
        ".pre-commit-config.yaml": r"(?m)^[\s-]*repo: \S+",
        "uv.lock poetry.lock pdm.lock pylock*.toml": r"\b(?:url|registry|git|index) = \S+",
        "Pipfile Pipfile.lock pixi.lock *requirements*.txt constraints*.txt": r"(?m)^[^#\n]+",
    },
    tables={
        "pyproject.toml": (
            *("project.dependencies", "project.optional-dependencies", "dependency-groups"),
            *("build-system.requires", "tool.uv.index", "tool.uv.index-url", "tool.uv.extra-index-url"),
            *("tool.uv.find-links", "tool.uv.sources", "tool.uv.pip", "tool.pdm.source"),
            *("tool.poetry.source", "tool.poetry.dependencies", "tool.poetry.group"),
        )
    },
)
_SYNTAX: Final = Syntax(
    files=r"(^|/)(test[^/]*|[^/]*_test)\.py$",
    comments=r"""#.*|"{3}[\s\S]*?"{3}|'{3}[\s\S]*?'{3}""",
    test=r"^([ \t]*)(?:@.*\n(?:\1[ \t)\]].*\n|\n)*+\1)*+"
    r"(?:(?:async )?def (test\w*)|class (Test\w*|\w+(?=\(.*Test)))",
    skip=r"^[ \t@](?:.*?(?:@|\b(?:mark|pytest|unittest|self)\.)|(?<=@))"
    r"(?:skip[iIU]\w+\([^,)]*|skip|xfail|expectedFailure|importorskip)"
    r"|\bSkipTest\b|\A\s*@.*\bfixture|(?<=def test)(?=.*:\s*(?:return|pass|\.\.\.|assert True)\s*$)",
    skip_all=r"^[ \t]*pytestmark\b(?:.*|[^\]]*)(?:skip|xfail).*|__test__ *= *False|allow_module_level"
    r"|^(?:\w+ = )?pytest\.importorskip|^raise .*SkipTest|^del test|^(?:sys\.|os\._)exit\(0?\)"
    r"|^if (?:False|0):|def setUp.*\s+self\.skipTest"
    r"|^def (test\w+)\((?=[\s\S]*\ndef \1\()",
)


def _observe(command: Observed) -> Observer:
    files = {"sitecustomize.py": observer_file("sitecustomize.py")}
    return Observer(files, [Addition("PYTHONPATH", str(command.directory), os.pathsep)])


LANGUAGE: Final = Language(
    name="Python",
    manifests=r"pyproject\.toml|setup\.(py|cfg)|requirements.*\.txt|Pipfile|manage\.py",
    sources=r"\.py$",
    programs=r"python[\d.]*|py\.?test|pip3?|uv|poetry|venv|[tn]ox|pdm|hatch|pipenv|nose2",
    detect=projects.detect,
    other_signs=r"requirements/[\w-]+\.txt|tests/test_[^/]*\.py",
    ci=ci.COMMANDS,
    hosts=_HOSTS,
    split_setup=projects.split_setup,
    below=projects.below,
    without_inner=projects.without_inner,
    isolate=caches.isolate,
    observe=_observe,
    syntaxes=[_SYNTAX],
    tests_are_functions=True,
    settings={
        r"pyproject\.toml|setup\.cfg": (
            rf"^\[+(?:tool[.:])?(?:pytest|tox|coverage|ruff|mypy|pyright|flake8|pylint){SECTION}"
        ),
        r"(tox|\.?pytest)\.(ini|toml)|\.coveragerc|(noxfile|sitecustomize)\.py|pyrightconfig\.json": WHOLE,
        r"\.?(ruff|mypy|flake8|pylint)(rc|ignore)?(\.(?!py|md)[\w.]+)?": WHOLE,
    },
)
