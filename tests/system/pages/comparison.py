"""Compare printed output with the manual's.

Ids, times, process ids and the width of columns may differ. In the manual, a line with only `...`
stands for omitted lines, and `...` within a line for omitted text.
"""

import re

DURATION = r"\d+(?:\.\d+)? ?(?:ms|s|m|min|h|d|seconds?|minutes?|hours?|days?)"
VARYING = {
    "WORKER": r"\blaptop[-:]\d+",  # first, because a long process id looks like a commit
    "#AGENT": r"(?<=\w)#[\da-f]{4}\b",
    "MAIL": r"\b\d{13}-[\da-z]{6}\.md",
    "TIME": r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d[\d:.]*(?:Z|[+-]\d\d:\d\d)?)?|\b\d\d:\d\d(?::[\d.]+)?",
    "DURATION": rf"\b(?![\da-f]{{7}}){DURATION}(?: ?{DURATION})*\b",  # 123456d is a commit
    "ID": r"(?<![a-zA-Z\d.])(?:[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}|[\da-f]{7,})(?![a-zA-Z\d])",
    "BORDER": r"─+",
}
# A busy machine can add these lines anywhere.
DELAY_WARNING = re.compile(
    r"(?m)^.*(has blocked the event loop|a worker has not responded|No worker has taken task).*"
)


def normalised(output):
    """Return the lines that are not blank, without what varies between runs."""
    output = DELAY_WARNING.sub("", output)
    for name, pattern in VARYING.items():
        output = re.sub(pattern, name, output)
    return [" ".join(line.split()) for line in output.splitlines() if line.strip()]


def matches(shown, printed):
    pattern = "".join(_pattern(line) for line in normalised(shown))
    text = "".join(f"{line}\n" for line in normalised(printed))
    return re.fullmatch(pattern, text) is not None


def _pattern(line):
    if line == "...":
        return r"(?:.*\n)*?"
    return ".*".join(re.escape(part) for part in line.split("...")) + "\n"
