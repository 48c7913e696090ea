"""Text that is used both in agents' prompts and by the merge worker.

When it sends work back, it writes a part of the agent's next prompt, and a review shows the task's text.
"""

from __future__ import annotations

import textwrap
from typing import Any, Final

from tessera.api.prompt_sections import as_text
from tessera.changes.acceptance import REPORT
from tessera.changes.assignments import ASSIGNMENT
from tessera.changes.change import RETURNED, Returned
from tessera.core.documents import lenient
from tessera.landing.lifecycle.origin import ORIGIN
from tessera.plans.identity import SOURCE

MAY_NEED_NO_CHANGE: Final = "A remark or a question may need no change, only a reply in your final message."
NOT_YOUR_FAILURE: Final = (
    "The check also fails without your change. Fix only what your change has caused, unless the task or"
    " the user asks for more. On the target branch:"
)


def text_of(brief: dict[str, Any]) -> str:
    """Format `brief`, the task's input, as text, omitting metadata about its source plan or issue."""
    is_report = brief.get(REPORT) is True
    hidden = [SOURCE, ORIGIN, ASSIGNMENT]
    if is_report:
        hidden.append(REPORT)
    if lenient.convert(brief, Returned, key=RETURNED):
        hidden.append(RETURNED)
    text = as_text({name: value for name, value in brief.items() if name not in hidden})
    return f"{text}\n\nThis task asks for a report. Put it in your final message." if is_report else text


def quoted(introduction: str, output: str) -> str:
    """Return `introduction` followed by `output` as an indented block, for use in a prompt."""
    return f"{introduction}\n\n{textwrap.indent(output, '    ')}"
