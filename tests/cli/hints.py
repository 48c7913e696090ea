"""Find the commands that a hint suggests, so that a test can run them."""

import re
import shlex


def suggested(text):
    """Return the arguments of each command in `text` that ends a line after a colon."""
    return [shlex.split(line) for line in re.findall(r"(?<!Usage): tessera (.+)$", text, re.MULTILINE)]
