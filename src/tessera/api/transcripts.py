"""`Tessera` methods for transcripts."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from tessera import models


class TranscriptMethods:
    """The methods of `Tessera` that record and read what happened during a task's attempts."""

    _call: Callable[..., Any]

    # Transcripts

    def append_transcript(
        self, task_id: str, fencing_token: int, first_number: int, entries: Iterable[Mapping[str, Any]]
    ) -> models.TranscriptAppended:
        """Append entries to the transcript of the current attempt. Repeating a call adds nothing.

        The text is stored as it is given, so remove secrets first.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            first_number: The number of the first of these entries. Each attempt counts from 1.
            entries: Up to 100 entries. Each has a `text` of up to 64 KiB and a `kind`: "prompt", "message",
                "thought", "tool", "command", "output", "exit", "permission" or "notice". It may also have a
                `label` and an `exit_code`. If you skipped text between two entries, give its size as
                `omitted_bytes` on the second.

        Returns:
            The `attempt`, and the `number` of its last entry.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call(
            "append_transcript",
            task_id=task_id,
            fencing_token=fencing_token,
            first_number=first_number,
            entries=[dict(entry) for entry in entries],
        )

    def transcript(self, task_id: str, *, after: int = 0, limit: int = 100) -> models.Transcript:
        """Read one page of a task's transcript, oldest first.

        Args:
            task_id: The task's id.
            after: The `cursor` of the previous page.
            limit: The maximum number of items per page, up to 1,000.

        Returns:
            The `entries`, the `cursor` from which to continue, and whether there are `more`.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("transcript", task_id=task_id, after=after, limit=limit)
