"""How Codex's default model calls tools: from JavaScript, which it passes to the tool `exec`.

The description of `exec` declares some tools. The model must look up the others in the list `ALL_TOOLS`.
"""

from __future__ import annotations

import json
import re

from tests.system.agents.scripts import Call

EXEC = "functions__exec"
LOOK_UP = "ALL_TOOLS"  # presented to the scripted model as a tool, with the argument `pattern`
# By default, a long call would return early and cost another request, and a long look-up would be cut.
_OPTIONS = '// @exec: {"yield_time_ms": 600000, "max_output_tokens": 50000}'
# Prints what a model with plain function tools would get.
_PRINT = """\
if (result.content) text(result.structuredContent ?? result.content.map(part => part.text).join("\\n"));
else if (result.session_id) text(`Process running with session ID ${result.session_id}\\n${result.output}`);
else if (result.output !== undefined) text(`Process exited with code ${result.exit_code}\\n${result.output}`);
else text(result);"""


def declared(text: str) -> list[str]:
    """Return the tools that the description of `exec`, or the result of a look-up, declares."""
    return re.findall(r"declare const tools: \{ (\w+)\(", text)


def source(call: Call) -> str:
    """Return the JavaScript that makes a call, and those that precede it, and prints the results."""
    if call.tool == LOOK_UP:
        found = f"ALL_TOOLS.filter(tool => /{call.arguments['pattern']}/.test(tool.name))"
        return f"{_OPTIONS}\nfor (const tool of {found}) text(tool.description);"
    blocks = (
        f"{{\nconst result = await tools.{each.tool}({json.dumps(each.arguments)});\n{_PRINT}\n}}"
        for each in (*call.preceded_by, call)
    )
    return "\n".join([_OPTIONS, *blocks])


def printed(output: str) -> str:
    """Return what the JavaScript printed, without the header that Codex adds."""
    return re.sub(r"\AScript completed\n.*?Output:\n+", "", output, flags=re.DOTALL)
