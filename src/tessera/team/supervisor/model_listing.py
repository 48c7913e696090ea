"""List the models and efforts of an `[[agents]]` block. This opens a session, but sends no prompt."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.core.account_errors import ProgramError
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.repository.config import FILE
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.permissions.rules import REFUSE, Request
from tessera.repository.sandbox.policy import Access
from tessera.repository.workspace.workspaces import (
    SCRATCH_PREFIX,
    SetupFailed,
    Workspaces,
    temporary_worktree,
)
from tessera.team.agents.acp_client.acp_process import AcpProcess, CannotStart
from tessera.team.agents.acp_client.acp_updates import TurnUsage
from tessera.team.agents.acp_client.conversation import Conversation
from tessera.team.agents.launching.choices import Choice, choices_of
from tessera.team.agents.launching.programs import program_for
from tessera.team.setup import agreed_settings
from tessera.team.started.records import Listing, Offer, Records

_NO_CHOICE: Final = f"it offers no choice of models, unless the user sets `model` in {FILE}"


def list_models(request: Listing, records: Records, runtime: Runtime) -> Offer:
    """Return the models and efforts of a block, or why it has none."""
    try:
        return _offer(records, request, runtime)
    except (TesseraError, CannotStart, ProgramError, SetupFailed, GitError, OSError) as error:
        cause = error.detail if isinstance(error, TesseraError) else str(error)
        return Offer(f"its models could not be listed: {redact(cause)}")


def _offer(records: Records, request: Listing, runtime: Runtime) -> Offer:
    consent, settings, _ = agreed_settings.approved(records)
    if refusal := records.refusal():
        raise InvalidRequest(refusal)
    block = settings.named_blocks[request.block]
    if block.program is None:
        return Offer("it is a command, which has no models")
    repository = Repository(Path(consent.root), runtime, settings.landing, forge=settings.forge)
    workspaces = Workspaces.open(repository, settings.workspace, settings.sandbox, lambda _: None)
    head = Checkout(Path.cwd()).commit_of("HEAD")  # the project's settings can add or restrict models
    with (
        temporary_worktree(workspaces, head, "models.", is_disposable=True) as worktree,
        TemporaryDirectory(SCRATCH_PREFIX) as scratch,
    ):
        workspaces.prepare(worktree)
        choice = replace(choices_of(block)[0], model=request.model or block.model, mode=None, effort=None)
        models, efforts = asyncio.run(_options(choice, workspaces, worktree, scratch))
    if any(word.partition("=")[0] == "--model" for word in block.program.split()):
        fixed = f"the user's {FILE} sets its model in `program`, which cannot be overridden"
        return Offer(fixed, efforts=efforts)
    names = {model: name for model, (name, _) in models.items()}
    descriptions = {model: text for model, (_, text) in models.items() if text}
    return Offer("" if models else _NO_CHOICE, names, descriptions, efforts)


async def _options(
    choice: Choice, workspaces: Workspaces, worktree: Worktree, scratch: Path
) -> tuple[dict[str, tuple[str, str]], tuple[str, ...]]:
    """Return the program's models, and the efforts of the chosen one."""
    program = program_for(choice, workspaces, lambda _: None)
    process = AcpProcess(
        program, workspaces, worktree, env={}, log=scratch / "stderr", access=Access(read=(scratch,))
    )
    usage = TurnUsage(program, lambda _: None)
    conversation = Conversation(program, process, _refuse, lambda *_: None, usage)
    try:
        await conversation.start()
        await conversation.open(worktree.path, tools=(), session_id=None, session_usd=0, usd_max=None)
        await conversation.configure()
        return conversation.models, conversation.efforts
    finally:
        await conversation.close()


async def _refuse(_: Request) -> str:
    return REFUSE
