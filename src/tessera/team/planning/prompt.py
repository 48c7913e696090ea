"""The prompts of a planning agent, and the extraction of the plan from its answer."""

from __future__ import annotations

import re
from typing import Final

from tessera.core.text.terminal_text import strip_escapes

_INSTRUCTIONS: Final = """\
Study this repository, and write a plan for the goal below. Do not implement it. You can only read: changes
are discarded, other requests may be refused, and you cannot ask questions, so state your assumptions.

Each task of the plan goes to a separate coding agent, which sees the repository, the task's text and the
headings above it. Tasks run in parallel unless the plan orders them. Each one is merged separately, so it
must leave the project working and include its own tests. Prefer a few substantial tasks to many small ones.

Your final message must be the complete plan in Markdown, and nothing else. Use this format:

# Export reports as CSV

- [ ] Add a CSV writer id=writer alone=path:src/export
  What to change, in which files, and how to verify the result.
- [ ] Add the --csv option id=option after=writer alone=path:src/cli.py alone=path:tests/test_cli.py
  Details, indented below the task.

- Use a checkbox only for a task, and put the settings at the end of its first line, without backticks.
- Give each task a short, unique `id=`.
- `after=` lists the ids of the tasks whose work it needs, separated by commas.
- `alone=path:` locks a file or directory that it changes, so that tasks with overlapping paths take turns.
  Paths are relative to the repository's root, and have no wildcards or spaces.

The goal:

"""
_CONVERSION: Final = """\
Convert the document below, {name}, to that format. Keep its scope and its order, and leave out work that it
marks as finished, cancelled or deferred. The steps and acceptance criteria of one change belong to one task.
The agents will not see the document, so copy the details that each task needs. Text between the title and the
first task reaches all of them."""
_BOX: Final = re.compile(r"^ *(?:[-*+]|\d+[.)]) +\[.\]", re.MULTILINE)
_HEADING: Final = re.compile(r"^#+ ", re.MULTILINE)
_FENCE: Final = re.compile(r"^(`{3,}|~{3,})[ \w]*\n", re.MULTILINE)


def _first_prompt(goal: str) -> str:
    """Return the prompt that asks for a plan."""
    return _INSTRUCTIONS + goal


def conversion_goal(name: str, text: str, wishes: str | None) -> str:
    """Return the goal of converting the document `name` to a plan. `wishes` is the user's own text."""
    return "\n\n".join(
        filter(None, [_CONVERSION.format(name=name), wishes, f"<document>\n{text}\n</document>"])
    )


def _correction_prompt(problem: str) -> str:
    """Return the prompt that asks for a rejected plan to be fixed."""
    return (
        f"The plan cannot be used:\n\n{problem}\n\nReply with the complete, corrected plan and nothing else."
    )


def extract_plan(answer: str) -> str:
    """Extract the Markdown plan from an agent's answer, dropping any preamble or code fence."""
    text = strip_escapes(answer).replace("\r\n", "\n").strip() + "\n"
    if box := _BOX.search(text):
        fences = list(_FENCE.finditer(text, 0, box.start()))
        if len(fences) % 2:
            text = text[fences[-1].end() :]
            text = text.rpartition(f"\n{fences[-1][1]}\n")[0] or text
        elif not fences and (heading := _HEADING.search(text, 0, box.start())):
            text = text[heading.start() :]
    return text.strip() + "\n"
