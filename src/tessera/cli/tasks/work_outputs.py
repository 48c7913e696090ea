"""Turn a task's JSON output into readable text."""

from __future__ import annotations

import json

from tessera.cli.common import answer_text


def _output_summary(text: str) -> str:
    """Summarize the JSON output of a coding or merge task, as in "landed in main as 5d1c0e7b9a3f".

    Return the whole output of any other kind of task.
    """
    output = json.loads(text)
    match output:
        case {"landed": str(commit), "into": str(target), "branch": str(), **rest}:
            url = rest.get("pull_request")
            through = f", through {url}" if url else ""
            return f"landed in {target} as {commit[:12]}{through}"
        case {"landed": None, "why": str(why), "branch": str(), **rest}:
            first_line = why.partition("\n")[0]
            return f"{'sent back' if 'sent_back_as' in rest else 'not landed'}: {first_line}"
        case {"landed": None, "accepted_by": name}:
            return "accepted without changes" + (f" by {name}" if name else "")
        case {"answer": str(answer), "branch": str(branch), "commit": str(), "base": str()}:
            return f"on the branch {branch}: {answer}"
    return answer_text.whole(output)
