"""Summarize the error texts of failed tasks, and recognize those with the same cause.

Two errors count as the same if `cause_of` returns the same id for them. It picks the lines that say what went
wrong (`_key_lines`), replaces their variable parts (`signature`), and hashes the result.

An error may be one message, a Python traceback, the output of a test run or a whole log, and any worker that
runs a task can submit arbitrary text. So keep the regular expressions linear in the length of the text:
each starts matching only at the start of a token, and never rescans one.
"""

from __future__ import annotations

import hashlib
import re
from collections import defaultdict, deque
from http import HTTPStatus
from itertools import takewhile
from typing import Final

from tessera.core.limits import ERROR_BYTES_MAX
from tessera.core.redaction import redact
from tessera.core.text.safe_text import strip_escapes

ERROR_SHOWN_CHARS_MAX: Final = 500  # an error shown in a list
NO_ERROR: Final = "no error was given"
ANALYZED_BYTES_MAX: Final = 256 << 10  # of an error before it is truncated
_TRUNCATED: Final = re.compile(r"([^\n]*+)\n\[truncated; cause ([0-9a-f]{12})\]\n")
HEADLINE_CHARS_MAX: Final = 200
# Pydantic's quotation of the input, and Tessera's advice for one task.
_DETAILS: Final = re.compile(r" \[type=\w+, input_value=|\. A later step has run in response")
_CACHED_MAX: Final = 20_000
# Causes by the error's hash. The web UI groups the same errors every few seconds.
_cached: Final[dict[bytes, str]] = {}
_FAILED_TASK: Final = re.compile(r"TaskFailed: task (\S+) is dead: ")
# Patterns that find the lines which say what went wrong.
# A test's id in pytest's short summary. Parameters may contain anything, even the " - " before the message.
PYTEST_RESULT: Final = re.compile(r"(FAILED|ERROR) ([^\s\[]++(?:\[.*?\](?= - |$))?)(?: - (.*))?$")
UNITTEST_RESULT: Final = re.compile(r"(?:FAIL|ERROR): \w++ \([\w.]++\)")
_PYTEST_SECTION: Final = re.compile(r"_++ (?:ERROR (?:at \w+ of|collecting) )?(?=[^_ ])")
_FRAME: Final = re.compile(r' *+File "[^"]*+", line \d')
_GROUP_MEMBER: Final = re.compile(r" {4,}+\| ([\w.]++(?:: .*)?)$")
_BEGINS_AS_ERROR: Final = re.compile(r"(?:\S+: )?\[?(?i:error|fatal|panic)[]:[]|[\w.]*(?:Error|Exception):")
_MENTIONS_ERROR: Final = re.compile(
    r"error|exception|fail|fatal|panic|denied|refused|timed? ?out|not found|cannot|killed|lapsed|limit",
    re.IGNORECASE,
)
_CONTINUES: Final = re.compile(r"[:{\[]$|validation errors? for ")
_CONTINUATION_LINES_MAX: Final = 20
# Patterns for the parts of a line that vary between occurrences, and for the codes that do not.
_NUMBER: Final = "<n>"
_FILE_TYPES: Final = (
    "csv|tsv|txt|jsonl?|ya?ml|toml|xml|html?|md|pdf|png|jpe?g|log|zip|gz|db|py|[jt]sx?|parquet"
)
# Repeated groups are atomic, not possessive, because Python before 3.11.5 matches those wrongly.
_TIME_OF_DAY: Final = r"\d\d?:\d\d(?::\d\d(?:[.,]\d++)?)?"
_LOCATIONS: Final = (
    (re.compile(r"(?<![\w+.-])[a-z][a-z0-9+.-]*+://[^\s'\"<>)]++", re.IGNORECASE), "<address>"),
    (re.compile(r"(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}:\d++"), f"{_NUMBER}:{_NUMBER}"),
    (re.compile(r"(?<=localhost:)\d++"), _NUMBER),
    (re.compile(rf"\b\d{{4}}-\d\d-\d\d(?:[T ]{_TIME_OF_DAY}(?:Z|[+-]\d\d:?\d\d)?)?"), "<time>"),
    (re.compile(rf"\b{_TIME_OF_DAY}\b"), "<time>"),
    (re.compile(r"(?<=['\"])(?:[~.]{0,2}/|[A-Za-z]:\\)[^'\"]*+(?=['\"])"), "<path>"),  # may contain spaces
    (re.compile(r"(?:\b[A-Za-z]:)?(?<![\w.@~<-])[\w.@~-]*+[\\/][\w.@~\\/-]++(?>(?::\d++)*)"), "<path>"),
    (re.compile(rf"(?<=['\"])[\w-]++\.(?:{_FILE_TYPES})(?=['\"])"), "<path>"),
)  # fmt: skip
_IDS: Final = re.compile(
    r"""(?<![A-Za-z0-9])(?:
        [0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}
        | sk-[\w*-]{8,}+                                       # an API key, usually masked
        | tmp[a-z0-9_]{8}\b                                    # from Python's tempfile
        | \d++e[-+]\d++                                        # the end of a float, not a hash
        | (?:0x)?[0-9a-fA-F]{7,}+(?![A-Za-z0-9])
        | (?P<word>[A-Za-z0-9]{8,}+)
    )""",
    re.VERBOSE,
)
_LABELED_ID: Final = re.compile(
    r"((?:request|trace|correlation|session)[ _-]?id['\":= ]{1,5}+)[\w<>=+-]++", re.I
)
_DIGITS: Final = re.compile(r"\d++")
_WORDS: Final = re.compile(r"[a-z]*+(?>(?:[A-Z]++[a-z]{2,}+|[A-Z][a-z])+)[A-Z]*+")  # CamelCase
_NUMBERS: Final = re.compile(r"[-+]?\d++(?>(?:[.,_]\d++)*)")
_DURATIONS: Final = re.compile(r"(?:<n>[hm]){0,2}<n> ?(?:[mµun]?s|sec|seconds?|m|min|minutes?|h|hours?)\b")
_STATUSES: Final = {
    *(str(status.value) for status in HTTPStatus if status >= 300),
    *map(str, range(520, 531)),
}
_REASONS: Final = "|".join(re.escape(status.phrase) for status in HTTPStatus if status >= 400)
_END_OF_CODE: Final = r"(?![\w%]|[.,]\d| ?(?:m?s|sec|seconds)\b)"
_STATUS: Final = re.compile(
    rf"(?:^|\(|(?:error|http(?:/[\d.]{{1,3}})?|response|returned|got|received)\W{{1,4}}+)(\d{{3}}){_END_OF_CODE}"
    rf"|(?<![\w.])(\d{{3}})[: ]{{1,2}}(?:\{{|client error|server error|overloaded|{_REASONS})",
    re.IGNORECASE,
)
_CODE: Final = re.compile(
    rf"(?:code|status|errno|winerror|signal|\bexit(?:ed)?(?: with)?)['\":= ]{{1,4}}+"
    rf"(-?\d{{1,5}}+){_END_OF_CODE}",
    re.IGNORECASE,
)
_DIAGNOSTIC: Final = re.compile(r"(?i:error)[ :\[]{1,2}([A-Z]{1,5}-?\d{3,5})\b")  # TS2345, E0308
# The error numbers of databases and operating systems. A count, as in "error: 3 rows failed", is not one.
_ERROR_NUMBER: Final = re.compile(
    r"""(?<!key)(?<!value)(?<!index)(?<!assertion)                  # these exceptions quote data
            (?:error|err|errnum|\bmsg)(?:\ (?:no\.?|number))?[\ :=\#(\[]{1,3}+(-?\d{1,10}+)
            (?=\.?$|[)\]]|[:,;]\ |\ \(|\ -\ |\ at\ line)            # ERROR 1045 (28000), os error 2)
        | \berror\ (\d{4,5}+)\ (?-i:[A-Z])                          # ERROR 1045 Access denied
        | (?:^|error:?\ ?)\((\d{4,5}+),\ b?['"]                     # OperationalError: (1045, "...")
        | code['":=\ ]{1,4}+(-?\d{6,10}+)(?![\w%]|[.,]\d)
        | (?:error|code|status|hresult)['":=\ (]{1,4}+(0x[0-9a-f]{1,8}+)\b
        | (?:sqlstate|pgcode)['":=\ (\[]{1,4}+(\d[0-9a-z]{4}|[a-z]{1,2}\d{3,4})\b
        | \b(?-i:((?:ORA|PLS|TNS|DPI|DPY)-\d{4,5}+))\b""",
    re.IGNORECASE | re.VERBOSE,
)
_NAME: Final = re.compile(r"(?:KeyError:|No module named|has no attribute|\bname) '([^']*+)'")


def error_summary(error: str | None) -> str:
    """Summarize an error in one line: its exception, its first failed test or its first error message.

    Secrets are redacted.
    """
    if truncated := _TRUNCATED.match(error or ""):
        error = truncated[1]
    first, *others = _key_lines(redact(error or "")) or [NO_ERROR]
    more = f" (and {len(others):,} more)" if others and first.startswith(("FAILED ", "ERROR ")) else ""
    first = redact(first)  # again, because it has lost color codes and line breaks that could split a secret
    return first[: ERROR_SHOWN_CHARS_MAX - len(more)] + more


def headline(error: str | None) -> str:
    """Summarize an error briefly, as the title of all failures with its cause."""
    summary = _DETAILS.split(error_summary(error), maxsplit=1)[0]
    if len(summary) <= HEADLINE_CHARS_MAX:
        return summary
    start = summary[: HEADLINE_CHARS_MAX - 1]
    return (start.rpartition(" ")[0] or start) + "…"


def cause_of(error: str | None) -> str:
    """Return an error's cause id: twelve hex digits that all occurrences of the same error share."""
    error = error or ""
    if truncated := _TRUNCATED.match(error):
        return truncated[2]
    key = _sha256(error)
    cause = _cached.get(key)
    if cause is None:
        if len(_cached) >= _CACHED_MAX:
            _cached.clear()
        signatures = set(map(signature, _key_lines(error) or [NO_ERROR]))
        cause = _cached[key] = _sha256("\n".join(sorted(signatures))).hex()[:12]
    return cause


def truncate_error(error: str, *, keep_end: bool = False) -> str:
    """Truncate an error to the maximum size that a task can store.

    Keep the beginning of the text, or the end if `keep_end` is true.

    Similar errors are grouped by a fingerprint of their text. If truncation would change the fingerprint, the
    result starts with a header that records the full error's fingerprint.
    """
    data = error.encode(errors="replace")
    if len(data) <= ERROR_BYTES_MAX:
        return data.decode()
    half = ANALYZED_BYTES_MAX // 2
    whole = (data if len(data) <= 2 * half else data[:half] + b"\n" + data[-half:]).decode(errors="ignore")

    def part(size: int) -> str:
        return (data[-size:] if keep_end else data[:size]).decode(errors="ignore")

    cause = cause_of(whole)
    plain = part(ERROR_BYTES_MAX)
    if cause_of(plain) == cause:
        return plain
    header = f"{error_summary(whole)}\n[truncated; cause {cause}]\n"
    return header + part(ERROR_BYTES_MAX - len(header.encode()))


def error_excerpt(error: str) -> str:
    """Redact and shorten an error for display in a list.

    Usually this returns the beginning of the error. If the main message comes later, as in a long traceback,
    it returns a one-line summary instead.
    """
    error = redact(error)
    beginning = error[:ERROR_SHOWN_CHARS_MAX]
    if beginning == error:
        return error
    summary = error_summary(error)
    return beginning if error_summary(beginning) == summary else summary


def _sha256(text: str) -> bytes:
    return hashlib.sha256(text.encode(errors="replace")).digest()


def failed_subtasks(error: str | None) -> set[str]:
    """Return the ids of the subtasks whose failures `error` passes on."""
    return set(_FAILED_TASK.findall(error or ""))


def readable_error(error: str) -> str:
    """Remove each "TaskFailed: task ID is dead: " prefix from `error`, leaving the subtask's message."""
    return _FAILED_TASK.sub("", error)


def _key_lines(error: str) -> list[str]:
    """Return the lines that identify a failure, most informative first.

    The list is empty if `error` is blank.
    """
    lines = [line.rstrip() for line in strip_escapes(error).splitlines() if line.strip()]
    if len(lines) <= 1:
        return [line.lstrip() for line in lines]
    return _failed_tests(lines) or _exceptions(lines) or _messages(lines)


def _failed_tests(lines: list[str]) -> list[str]:
    """Return one line for each test that pytest reports as failed, with the test's exception.

    The exception is taken from the test's own section of the output, because pytest's summary truncates
    exceptions to the terminal's width.
    """
    results = [
        match
        for line in lines
        if line.startswith(("FAILED ", "ERROR ")) and (match := PYTEST_RESULT.match(line))
        if "::" in match[2] or match[2].endswith(".py")
    ]
    exceptions = _exceptions_by_section(lines)
    if not results:  # the summary was turned off or cut off
        return sorted(
            f"FAILED {name} - {exception}" for name, raised in exceptions.items() for exception in raised
        )
    failed = []
    for word, test_id, message in (match.groups() for match in results):
        path, _, name = test_id.partition("::")
        function, bracket, parameters = name.partition("[")
        test_exceptions = exceptions.get(f"{function.replace('::', '.')}{bracket}{parameters}" or path)
        reason = test_exceptions.popleft() if test_exceptions else message
        failed.append(f"{word} {test_id} - {reason}" if reason else f"{word} {test_id}")
    return sorted(failed)


def _exceptions_by_section(lines: list[str]) -> dict[str, deque[str]]:
    """Return the last exception in each `___ name ___` section of pytest's output, keyed by test name.

    Tests in different files can have the same name, so each name maps to a sequence of exceptions.
    """
    sections: list[tuple[str, list[str]]] = []
    previous = ""
    for line in lines:
        if line.endswith("_") and (heading := _PYTEST_SECTION.match(line)):
            sections.append((line[heading.end() :].rstrip("_").rstrip(), []))
        elif sections and line.startswith("E  ") and not previous.startswith("E ") and previous != "E":
            sections[-1][1].append(line[1:].strip())
        previous = line
    exceptions: defaultdict[str, deque[str]] = defaultdict(deque)
    for name, raised in sections:
        exceptions[name].extend(raised[-1:])
    return exceptions


def _exceptions(lines: list[str]) -> list[str]:
    """Return the exception that ends a Python traceback, or the members of an exception group."""
    last_frame = None
    members: set[str] = set()
    for number, line in enumerate(lines):
        if _FRAME.match(line):
            last_frame = number
            members.clear()
        elif (member := _GROUP_MEMBER.match(line)) and "ExceptionGroup: " not in line:
            members.add(member[1])
        elif line.startswith("Exception ignored ") and (members or last_frame is not None):
            break  # noise from the interpreter's shutdown
    if members and any("ExceptionGroup: " in line for line in lines):
        return sorted(members)
    if last_frame is None:
        return []
    depth = _indentation(lines[last_frame])
    source = list(takewhile(lambda line: _indentation(line) > depth, lines[last_frame + 1 :]))
    raised = last_frame + 1 + len(source)
    if raised == len(lines):  # cut off before the exception
        return [line.strip() for line in lines[last_frame : last_frame + 2]]
    exception = _with_continuation(lines, raised)
    if exception == "AssertionError" and source:
        exception = f"{exception}: {source[0].strip()}"
    return [exception, *sorted(line for line in lines if UNITTEST_RESULT.match(line))]


def _messages(lines: list[str]) -> list[str]:
    """Pick up to three error messages from a log.

    They are the first error, the last error and, if it mentions an error, the log's first line. Lines that
    start with a prefix such as `Error:` are preferred over lines that only mention an error.
    """
    outer = [number for number, line in enumerate(lines) if not line[0].isspace()] or [0]
    mention = [number for number in outer if _MENTIONS_ERROR.search(lines[number])] or outer[:1]
    best = [number for number in mention if _BEGINS_AS_ERROR.match(lines[number])] or mention
    chosen = dict.fromkeys([best[0], best[-1], *([0] if mention[0] == 0 else [])])
    return [_with_continuation(lines, number) for number in chosen]


def _with_continuation(lines: list[str], number: int) -> str:
    """Return the line at index `number`, joined with the lines that continue it.

    For example, `Error: 400 {` is joined with the details on the following lines.
    """
    first, *following = lines[number : number + 1 + _CONTINUATION_LINES_MAX]
    if not following or not _CONTINUES.search(first):
        return first.strip()
    indented = takewhile(lambda line: _indentation(line) > _indentation(first), following[1:])
    return " ".join(line.strip() for line in (first, following[0], *indented))


def _indentation(line: str) -> int:
    return len(line) - len(line.lstrip())


def signature(line: str) -> str:
    """Replace a line's ids, numbers, URLs, paths, times and durations with placeholders.

    The following are kept even if they contain digits: status, exit and error codes, test names, and the
    names of missing keys or modules.
    """
    kept = codes(line)
    names = _NAME.findall(line)
    if test := PYTEST_RESULT.match(line):
        names.append(test[2])
    elif test := UNITTEST_RESULT.match(line):
        names.append(test[0])
    kept += [
        name for name in map(_without_ids, names) if _with_placeholders(name) != name and not name.isdigit()
    ]
    return " ".join([*_with_placeholders(line).split(), *kept])


def codes(line: str) -> list[str]:
    """Return the HTTP statuses, exit codes, diagnostic codes and error numbers in a line."""
    statuses = [code for groups in _STATUS.findall(line) for code in groups if code in _STATUSES]
    found = statuses + _CODE.findall(line) + _DIAGNOSTIC.findall(line)
    return found + [
        code for groups in _ERROR_NUMBER.findall(line) for code in groups if code and code not in found
    ]


def _with_placeholders(text: str) -> str:
    for pattern, placeholder in _LOCATIONS:
        text = pattern.sub(placeholder, text)
    text = _LABELED_ID.sub(r"\g<1>0", _without_ids(text))
    return _DURATIONS.sub(f"{_NUMBER} s", _NUMBERS.sub(_NUMBER, text)).casefold()


def _without_ids(text: str) -> str:
    """Replace each id or hash in `text` with 0, so that it is later masked like any other number."""
    # A short hash such as `4829171` can look like a number. Masking both alike keeps errors that differ only
    # in a hash in the same group.
    return _IDS.sub(lambda match: "0" if not match["word"] or _is_random(match[0]) else match[0], text)


def _is_random(word: str) -> bool:
    """Return True if a long alphanumeric word looks random.

    Return False for a name like `Base64DecodeError`.
    """
    if word.endswith(("Error", "Exception")):
        return False
    letters, numbers = _DIGITS.subn("", word)
    if numbers >= 2 or (len(word) >= 20 and (numbers or sum(map(str.isupper, word)) * 4 >= len(word))):
        return True
    return not (letters.islower() or letters.isupper() or not letters or _WORDS.fullmatch(letters))
