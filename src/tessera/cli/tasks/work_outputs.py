"""Describe the output of a swarm's task or landing in a sentence."""

from __future__ import annotations

import json


def describe(text: str) -> str:
    """Return what a swarm's JSON output means. Return any other output as it is."""
    match json.loads(text):
        case {"landed": str(commit), "into": str(target), "branch": str(), **rest}:
            through = f", through {url}" if (url := rest.get("pull_request")) else ""
            return f"landed in {target} as {commit[:12]}{through}"
        case {"landed": None, "why": str(why), "branch": str(), **rest}:
            first_line = why.partition("\n")[0]
            return f"{'sent back' if 'sent_back_as' in rest else 'not landed'}: {first_line}"
        case {"answer": str(answer), "branch": str(branch), "commit": str(), "base": str()}:
            return f"on the branch {branch}: {answer}"
    return text
