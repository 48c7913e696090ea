"""The scripted agent, doing what its whole conversation asks for, so that an interrupted turn loses nothing.

It creates a file for each wish, such as `wish-3-broken`. The last word of a wish is its trouble:

- `shared` also adds a line to the file of that name, which causes conflicts.
- `broken` fails the check, and `bug` the review, until the agent has been told so.

An attempt also leaves a file with its number, such as `tried-wish-3-broken-2`.
Most turns spoil the dependencies.
"""

import json
import os
import re
import runpy
import sys
import time
from pathlib import Path

SESSIONS = Path(os.environ["SCRIPTED_SESSIONS"])


def work(session, prompt):
    # The prompt also names other tasks, by their titles, which are not wishes.
    with (SESSIONS / f"{session}.prompts").open("a+") as file:
        file.write(prompt)
        file.seek(0)
        conversation = file.read()
    wishes = re.findall(r"Grant (wish-\d+-[a-z]+)", conversation)
    with (SESSIONS / "history").open("a") as log:
        log.write(f"heard {os.environ['TESSERA_TASK_ID']} {' '.join(wishes)}\n")
    lines = [line for line in Path("shared").read_text().splitlines() if line[0] not in "<=>|"]
    for wish in wishes:
        is_flawed = wish.endswith("broken") and f"{wish} is flawed" not in conversation
        is_flawed |= wish.endswith("bug") and f"{wish} is flawed" not in conversation
        if not Path(wish).exists() or not is_flawed:
            Path(wish).write_text("flawed\n" if is_flawed else "granted\n")
        if attempt := re.search(r"delegated-\w+-(\d)", os.environ["TESSERA_TASK_ID"]):
            Path(f"tried-{wish}-{attempt[1]}").touch()
        lines += [wish] if wish.endswith("shared") else []
    Path("shared").write_text("".join(f"{line}\n" for line in dict.fromkeys(lines)))
    spoil_dependencies(len(prompt) % 3)
    time.sleep(1)  # so that messages and kills find it at work


def spoil_dependencies(way):
    """Edit a dependency, add one, or do neither. Report what an agent in another worktree has left."""
    marks = {"intact", Path.cwd().name, ""}  # a kill can leave an empty file
    if not marks.issuperset(path.read_text().strip() for path in Path("node_modules").glob("[a-z]*")):
        with (SESSIONS / "history").open("a") as log:
            log.write("spoiled agent\n")
    if way:
        Path("node_modules", "library" if way == 1 else "added").write_text(Path.cwd().name)


def messages(lines):
    for line in lines:
        message = json.loads(line)
        if message.get("method") == "session/prompt":
            (prompt,) = message["params"]["prompt"]
            work(message["params"]["sessionId"], prompt["text"])
            prompt["text"] = "> report done Granted."
        yield json.dumps(message)


sys.stdin = messages(sys.stdin)
runpy.run_path(str(Path(__file__).with_name("scripted_agent.py")))
