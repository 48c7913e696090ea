"""Gather the files for one call of `delegate` or `tell`, and remark on named ones that the agent lacks."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from tessera.api.untrusted import quote
from tessera.changes.assignments import Attachment
from tessera.changes.attachments import File
from tessera.changes.named_files import named_paths
from tessera.library import Tessera
from tessera.mcp.declarations import Caller
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead import outside_files

NAMES_SHOWN_MAX: Final = 20
HOW_TO_ATTACH: Final = "If it needs one of them, attach it now: call tell with files."


class Gathered(NamedTuple):
    """The files of one call, which may be sent."""

    files: Sequence[File] = ()
    remarks: Sequence[str] = ()
    consent: str | None = None  # the id of the task with the user's answer

    @property
    def attachments(self) -> tuple[Attachment, ...]:
        """The files without their content."""
        return tuple(file.attachment for file in self.files)

    def finish(self, store: Tessera) -> None:
        """Record that the call has succeeded, so that the next one needs the user's consent again."""
        if self.consent:
            outside_files.use_up(store, self.consent)


def gather(
    session: JoinedSession, caller: Caller, names: Sequence[str], text: str, proof: str = ""
) -> Gathered:
    """Read the files `names`, and the new ones that the command `proof` names. `text` is for their agent.

    Raise an error if one cannot be attached, or if the user has yet to allow that.
    """
    directory = Path(session.member.directory)
    may_name_outside = "/" in text or "/" in proof
    if not (names or proof or may_name_outside) or not directory.is_dir():
        return Gathered()
    from tessera.landing import attachable  # deferred: it loads the gates and all languages

    in_proof = named_paths(proof) if proof else []
    new = attachable.untracked_among(directory, in_proof)
    files, outside = attachable.collect(directory, names, new)
    consent = outside_files.require_consent(session, caller, outside, text) if outside else None
    attached = [file.attachment.path for file in files]
    remarks = [f"Attached:\n{_listed(attached)}"] if files else []
    named = {
        "The agent lacks these named files, which are outside the checkout": attachable.named_outside(
            directory, f"{text}\n{proof}"
        ),
        "The proof lacks these ignored files, unless the setup creates them": attachable.untracked_among(
            directory, in_proof, ignored=True
        ),
    }
    for heading, paths in named.items():
        if lacking := [path for path in paths if path not in (*attached, *outside)]:
            remarks += [f"{heading}:\n{_listed(lacking)}", HOW_TO_ATTACH]
    return Gathered(files, remarks, consent)


def _listed(paths: Sequence[str]) -> str:
    return quote("\n".join(paths[:NAMES_SHOWN_MAX]))
