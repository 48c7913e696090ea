"""Read a page's examples, and turn them into one shell script."""

import re
import shlex
from dataclasses import dataclass
from itertools import groupby

from markdown_it import MarkdownIt

SEPARATOR = "<next example>"
FILE_NAME = re.compile(r"# ([\w/-]+\.(?:py|toml))\n")
FAILING = re.compile(r"^(.+?) +# exits with (\d+)$", re.MULTILINE)


@dataclass
class Example:
    line: int
    language: str
    code: str
    output: str | None = None

    @property
    def file_name(self):
        named = FILE_NAME.match(self.code)
        return named and named[1]

    @property
    def is_python_to_run(self):
        return self.language == "python" and not self.file_name


def examples_in(markdown):
    examples = []
    for token in MarkdownIt().parse(markdown):
        if token.type != "fence":
            continue
        line = token.map[0] + 1
        if token.info in ("sh", "python") or FILE_NAME.match(token.content):
            examples.append(Example(line, token.info, token.content))
        elif token.info == "text":
            assert examples, f"line {line}: output without an example"
            assert examples[-1].output is None, f"line {line}: a second output of one example"
            examples[-1].output = token.content
    return examples


def transcripts_in(markdown):
    """Return the `console` blocks, each of which has a command and its output."""
    blocks = [token for token in MarkdownIt().parse(markdown) if token.info == "console"]
    return [
        Example(each.map[0] + 1, "sh", *each.content.removeprefix("$ ").split("\n", 1)) for each in blocks
    ]


def script_of(examples):
    """Return a script that prints `SEPARATOR` before each example, and after the last."""
    lines = []
    for is_python, group in groupby(examples, key=lambda example: example.is_python_to_run):
        if is_python:
            program = "".join(f"print({SEPARATOR!r})\n{example.code}" for example in group)
            lines += [_saving("example.py", program), "python -W error example.py"]
        else:
            lines += [f"echo '{SEPARATOR}'\n{_as_shell(example)}" for example in group]
    return "\n".join([*lines, f"echo '{SEPARATOR}'"])


def _as_shell(example):
    if example.file_name:
        return _saving(example.file_name, example.code)
    return FAILING.sub(r"(set +e; \1; test $? = \2)", example.code)


def _saving(name, text):
    return f"mkdir -p $(dirname {name}); printf %s {shlex.quote(text)} > {name}"
