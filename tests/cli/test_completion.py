"""Tab completion in a real bash, configured as in the guide."""

from __future__ import annotations

import os
import pty
import select
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import tessera
from tessera.core.limits import PAGE_MAX

Tab = Callable[[str], str]
# Ctrl-T prints the current line and clears it.
BASHRC = r"""
eval "$(_TESSERA_COMPLETE=bash_source tessera)"
bind -x '"\C-t": printf "<%s>%s\n" "$READLINE_LINE" END; READLINE_LINE='
"""


@pytest.fixture(scope="module")
def tab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tab]:
    """A function that returns a line after pressing Tab, in a directory with two stores."""
    directory = tmp_path_factory.mktemp("completion")
    for file, queue, ids in (
        ("tessera.db", "mail", ["thread-40", *[None] * PAGE_MAX, "import:2026-11", "import:2026-12"]),
        ("other.db", "builds", ["wheel"]),
    ):
        with tessera.open(str(directory / file)) as store:
            store.define_queue(queue)
            for task_id in ids:
                store.enqueue(queue=queue, kind="k", brief={}, task_id=task_id)
    (directory / "rc").write_text(BASHRC)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    env = {"PATH": path, "HOME": str(directory), "TERM": "xterm"}
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(
        ["bash", "--rcfile", "rc", "-i"],
        cwd=directory,
        env=env,
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
        start_new_session=True,
    ) as bash:

        def completed(line: str) -> str:
            os.write(keyboard, f"{line}\t\x14".encode())
            shown = ""
            while ">END" not in shown:
                assert select.select([keyboard], [], [], 60)[0], shown
                shown += os.read(keyboard, 4_096).decode()
            assert "Traceback" not in shown
            return shown.rpartition(">END")[0].rpartition("<")[2]

        yield completed
        bash.kill()
    os.close(keyboard)
    os.close(terminal)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("typed", "added"),
    [
        ("tessera hear", "tbeat"),
        ("tessera heartbeat-", "batch "),
        ("tessera claim --wor", "ker "),
        ("tessera claim ", "mail "),
        ("true | A=1 tessera claim ", "mail "),
        ("tessera tasks find --queue=ma", "il "),
        ("tessera tasks find --queue=", "mail "),
        ("tessera tasks show imp", "ort:2026-1"),
        ("tessera tasks show import:", "2026-1"),
        ("tessera tasks show import:2026-11", " "),
        ("tessera tasks show 'import:2026-11", "' "),
        ("tessera tasks show thr", "ead-40 "),
        ("tessera enqueue mail k {} --depends-on imp", "ort:2026-1"),
        ("tessera --store other.db cancel w", "heel "),
        ("tessera --store other.db cancel imp", ""),
        ("tessera cancel --store=other.db w", "heel "),
        ("tessera cancel --store ~/other.db w", "heel "),
        ("tessera cancel --store $HOME/other.db w", "heel "),
        ("tessera claim --store nowhere.db m", ""),
        ("tessera counts --store oth", "er.db "),
    ],
)
def test_tab_completes(tab: Tab, typed: str, added: str) -> None:
    """Tab completes commands, options, files, and the queues and tasks of the selected store."""
    assert tab(typed) == typed + added


def test_saved_click_completion_script_still_works(cli, enqueue) -> None:
    """A completion script saved from an earlier version still works."""
    task_id = enqueue()
    cli.env |= {"_TESSERA_COMPLETE": "bash_complete", "COMP_WORDS": "tessera cancel t", "COMP_CWORD": "2"}

    assert cli().stdout == f"plain,{task_id}\n"
