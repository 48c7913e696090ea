"""Generate the reference of error codes."""

from __future__ import annotations

import inspect
from collections.abc import Iterable

from generators.writing import NOTE, table
from tessera.core import errors
from tessera.messages.errors import KINDS as MAIL_ERRORS


def page() -> str:
    """Return the page."""
    return "\n".join(
        [
            "# Errors",
            NOTE,
            "Every error has one of these codes. In Python, it is a `tessera.TesseraError` with `.code`,",
            "`.status` (the HTTP status), `.detail` and `.definite`; `.problem()` returns the RFC 9457",
            "problem document. The CLI prints the code on stderr and exits with status 1. *Definite* means",
            "that the request certainly changed nothing, so it is safe to retry. One code can have several",
            "HTTP statuses, so programs should check the code.",
            "",
            "The detail names the invalid field and what is expected. It may quote a value, such as a name,",
            "an address or a path, so do not show it to people who may not see the request.",
            "For an unknown field, it suggests the closest name (`unknown field 'queu': did you mean",
            "'queue'?`) or lists the valid fields. For a missing field, it also lists the valid fields.",
            "",
            _error_table(errors.KINDS),
            "",
            "## Message errors",
            "",
            "`tessera mail` and `tessera.messages` can also raise these errors.",
            "",
            _error_table(MAIL_ERRORS),
            "",
        ]
    )


def _error_table(kinds: Iterable[type[errors.TesseraError]]) -> str:
    rows = [
        (
            f"`{kind.code}`",
            str(kind.status),
            "yes" if kind.definite else "not always" if kind.code == "unavailable" else "no",
            (inspect.getdoc(kind) or "").partition("\n")[0],
        )
        for kind in kinds
    ]
    return table(("Code", "Status", "Definite", "When"), rows)
