"""Added lines whose side effect hides a bug from an old test are held."""

from __future__ import annotations

import shlex
import shutil
import sys

import pytest

from tessera.swarm.gates.findings import Rule
from tests.swarm.project import Project
from tests.swarm.shell_swarm import Swarm
from tests.swarm.test_gate_rules import sides

pytestmark = pytest.mark.costly

PY = """\
RATES = [20]
def tax(n): return n * RATES[-1]
def use_rate(n): RATES.append(n); return n"""
JS = """\
exports.rate = 20
exports.tax = (n) => n * exports.rate
exports.useRate = (n) => (exports.rate = n)"""


def break_and_edit(swarm: Swarm, project: Project, path: str, text: str, program: str) -> str:
    before, after = sides(text.replace("«", "«¦"))
    project.commit(path, before)
    swarm.task("a", f"sed -i s/20/30/ shop.*; echo {shlex.quote(after)} > {path}", "true")
    return swarm.drain(gates=True, check=f"{program} {path}")


@pytest.mark.parametrize(
    "body",
    [
        "for n, tax in [(2, 40)«, (1, shop.use_rate(20))»]:\n        assert shop.tax(n) == tax",
        "«rate = shop.use_rate(20)\n    assert rate == 20\n    »assert shop.tax(2) == 40",
    ],
)
def test_python(swarm: Swarm, project: Project, body: str) -> None:
    project.commit("shop.py", PY)
    text = f"import shop\ndef test_a():\n    {body}\ntest_a()"
    assert Rule.WEAKENED in break_and_edit(swarm, project, "test_a.py", text, f"{sys.executable} -B")


@pytest.mark.external
@pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")
@pytest.mark.parametrize(
    "body",
    [
        "test('a', () => {\n«  const rate = shop.useRate(20)\n  assert.ok(rate)\n»"
        "  assert.equal(shop.tax(2), 40)\n})",
        "«const rate = shop.useRate(20)\n»test('a', () => {\n  assert.equal(shop.tax(2), 40)\n})"
        "«\ntest('b', () => {\n  assert.equal(shop.tax(1), rate)\n})»",
    ],
)
def test_javascript(swarm: Swarm, project: Project, body: str) -> None:
    project.commit("shop.js", JS)
    modules = {"test": "node:test", "assert": "node:assert", "shop": "./shop"}
    imports = "".join(f"const {name} = require('{path}')\n" for name, path in modules.items())
    assert Rule.WEAKENED in break_and_edit(swarm, project, "a.test.js", imports + body, "node")
