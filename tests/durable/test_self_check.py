"""On a Python with unknown bytecode, task functions are refused, and everything else works."""

import asyncio
import dis
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

import tessera
from make.programs.catalog import PROGRAMS
from tessera.durable.running import control_flow
from tessera.durable.running.self_check import TESTED_PYTHONS, check_python
from tessera.testing import run_task
from tessera.worker import Unfit

pytestmark = pytest.mark.usefixtures("new_interpreters")


APP = """
import dis
dis.opname[:] = [f"NEW_{number}" for number in range(len(dis.opname))]
del dis.hasjrel

import tessera
import tessera.team.supervisor

app = tessera.App("app.db")

@app.task
def flow(context): ...

if __name__ == "__main__":
    flow.enqueue()
    worker = tessera.Worker("default", "app.db")
    worker.handles()(lambda lease, context: None)
    print(worker.run_once().word)
"""


@pytest.fixture(autouse=True)
def unchecked():
    check_python.cache_clear()
    control_flow.read_code.cache_clear()
    yield
    control_flow.read_code.cache_clear()


async def check_in_handler():
    try:
        raise ValueError
    except ValueError:
        check_python()


def test_this_python_passes_wherever_a_worker_is_created():
    asyncio.run(check_in_handler())


@pytest.mark.costly
@pytest.mark.parametrize(
    "name",
    [
        *("FOR_ITER", "GET_ANEXT", "STORE_FAST", "STORE_DEREF", "SEND", "GET_AWAITABLE", "POP_TOP", "COPY"),
        *("PUSH_EXC_INFO", "POP_EXCEPT", "RERAISE", "RAISE_VARARGS", "WITH_EXCEPT_START", "RETURN_VALUE"),
    ],
)
def test_one_renamed_instruction_is_noticed(store, monkeypatch, name):
    instructions = dis.Bytecode.__iter__

    def renamed(code):
        return (each._replace(opname="NEW") if each.opname == name else each for each in instructions(code))

    monkeypatch.setattr(dis.Bytecode, "__iter__", renamed)
    task = tessera.App(store).task(lambda context: None, name="flow")

    with pytest.raises(Unfit, match="Upgrade Tessera, or use CPython"):
        task.app.worker()
    with pytest.raises(Unfit):
        run_task(task)


def test_only_the_commands_that_run_task_functions_refuse(tmp_path):
    def python(*args):
        return subprocess.run(
            [sys.executable, *args], cwd=tmp_path, capture_output=True, text=True, check=False
        )

    (tmp_path / "flows.py").write_text(APP)

    assert python("flows.py").stdout == "done\n"
    for command in ("work", "replay"):
        result = python("-m", "tessera", command, "flows:app")
        assert result.returncode != 0
        assert "durable tasks cannot run on" in result.stderr
        assert "Traceback" not in result.stderr


def test_the_tested_versions_agree_and_are_no_upper_bound():
    text = (Path(__file__).parents[2] / "pyproject.toml").read_text()
    oldest, *_, newest = re.findall(r"Python :: (3\.\d+)", text)

    assert tomllib.loads(text)["project"]["requires-python"] == f">={oldest}"
    assert f"{oldest} to {newest}" == TESTED_PYTHONS
    assert PROGRAMS["newest-python"].conda == f"python {newest}.*"
