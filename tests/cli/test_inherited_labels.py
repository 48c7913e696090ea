"""Tasks that a command enqueues inherit the labels of the task that it works on."""

import asyncio
import shlex
import sys

import pytest
from mcp import Client, StdioServerParameters, stdio_client

ACME = {"tenant": "acme"}
TESSERA = f"{shlex.quote(sys.executable)} -m tessera.cli.main"


@pytest.mark.costly
def test_commands_files_and_programs_pass_labels_on(cli, store):
    program = "import tessera; tessera.open().enqueue('next', 'program', {})"
    script = f"""set -e
        {TESSERA} enqueue next words --label user=ada
        echo '{{"kind": "file", "brief": {{}}}}' | {TESSERA} enqueue next --file -
        {shlex.quote(sys.executable)} -c {shlex.quote(program)}
        TESSERA_LABELS= {TESSERA} enqueue next shared '{{}}'
    """
    for queue in ("q", "next"):
        store.define_queue(queue, max_attempts=1)
    store.enqueue("q", "start", labels=ACME)
    cli("work", "q", "--drain", "--", "sh", "-c", script)

    assert [task.kind for task in store.tasks("next").tasks] == ["task", "file", "program", "shared"]
    assert [task.kind for task in store.tasks("next", labels=ACME).tasks] == ["task", "file", "program"]
    assert len(store.tasks("next", labels={"user": "ada"}).tasks) == 1


@pytest.mark.costly
def test_an_agents_tool_passes_labels_on(cli, store):
    async def enqueue():
        command, *words = shlex.split(f"{TESSERA} mcp stdio --tools all")
        env = cli.env | {"TESSERA_LABELS": "tenant=acme"}
        async with Client(
            stdio_client(StdioServerParameters(command=command, args=words, env=env))
        ) as client:
            await client.call_tool("enqueue", {"queue": "next", "kind": "tool", "brief": {}})

    store.define_queue("next")
    asyncio.run(enqueue())

    assert [task.labels for task in store.tasks("next").tasks] == [ACME]
