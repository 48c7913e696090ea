"""Find the front matter, headings, list items and tables of a Markdown file.

Parsing follows Markdown's rules, but is more lenient about checkboxes. A checkbox starts a list item even if
the bullet is missing, the space after the bullet is missing, or the line is indented too far.
"""

from __future__ import annotations

import re
from functools import cache
from typing import Any, Final

from markdown_it import MarkdownIt, rules_block
from markdown_it.token import Token

from tessera.core.errors import InvalidRequest
from tessera.plans.markdown.document import Document, Entry, Section, Table, split_lines

_BULLET: Final = r"(?:[-*+]|\d{1,9}[.)])"
_MARKER: Final = re.compile(rf"[\s>]*+({_BULLET})\s*+")
_BOX: Final = re.compile(
    r"\[( {0,2}(?:[^\w\s\]]\ufe0f?|[a-zXV_])? {0,2})\](?!\(|\[[^\]]*\]\S)(\\?\*(?=\s))?\s*+"
)
_LOOSE_BOX: Final = re.compile(rf"[\s>]*+(?:({_BULLET}|•)\s*+)?(?=\[[ xX]\](?![(\[]|:\s*\S+$))")
_LABEL: Final = re.compile(r"(?:\*\*|__)([^*_]{1,60})(?:\*\*|__):?|(\w[^.:|]{0,60}):")
_ORDER: Final = re.compile(r"<!--\s*+(?:tessera:\s*+)?(?:order:\s*+)?(sequential|parallel)\s*+-->", re.I)
_HEADING_MAX: Final = 300  # characters; headings are copied into every item below them
_DEPTH_MAX: Final = 30  # of lists, each of which takes two of the parser's levels
_LAZY_LINES_MAX: Final = 8  # lines that continue a block quote without a `>`
_FENCE: Final = re.compile(r" {0,3}```([\w+-]*+)\s*")
_ITEM: Final = re.compile(r"\s*(?:[-*+]|\d+[.)])\s")
_FIELD: Final = re.compile(r"[\w-]+:(?:\s|$)")
_LEADING: Final = re.compile(r"\s*+(?:<!-- [0-9a-f -]+ -->\s*+)?")  # Cursor can put an id there
_FRONT_MATTER_ORDER: Final = re.compile(
    r"(?:sequential: *+(true|yes|false|no)|order: *+(sequential|parallel))\b", re.I
)
_HANDLE: Final = re.compile(r"^( *+- ++|\w++: ++\[?)(@[\w.-]++)", re.M)  # common, but invalid without quotes
_FRONT_MATTER_CHARS_MAX: Final = 65_536


def parse(text: str, file: str) -> Document:
    """Parse a file. Raise `InvalidRequest` if it is nested too deeply."""
    lines = split_lines(text)
    document = _parse(lines, lines, file)
    if (
        any(remark.is_warning for remark in document.remarks)
        and (nested := _with_nested_fences(lines)) != lines
    ):
        repaired = _parse(lines, nested, file)
        if len(repaired.boxes) > len(document.boxes):
            line = next(index for index, text in enumerate(nested) if text != lines[index])
            repaired.remark(
                line, "Code blocks are read as nested, although their fences have the same length."
            )
            return repaired
    return document


def _parse(lines: list[str], source: list[str], file: str) -> Document:
    """Parse the lines in `source`, which are the file's `lines` or a repaired copy of them."""
    document = Document(file, lines, front_matter_length(lines))
    document.is_sequential = _front_matter_is_sequential(lines[: document.start])
    _Builder(document).add(_block_tokens([""] * document.start + source[document.start :], file))
    return document


class _Builder:
    """Builds a `Document` from Markdown tokens, assigning each line to a list item or a section."""

    def __init__(self, document: Document) -> None:
        self.document = document
        self.section = Section(document.start, 0, (), end=len(document.lines))
        document.sections.append(self.section)
        self.open: list[Entry] = []  # the list items that enclose the current token
        self.last: Entry | None = None  # the latest item, until text outside the list follows
        self.label: str | None = None
        self.content = 0  # the column after the latest marker

    def add(self, tokens: list[Token]) -> None:
        """Add a file's tokens to the document."""
        for index, token in enumerate(tokens):
            if token.type == "list_item_close":
                self.open.pop()
            if token.map is None:
                continue
            span = range(*token.map)
            if token.type == "list_item_open":
                self._item(span.start)
            elif token.type == "heading_open" and not self.open and self._is_title(span):
                self._heading(span.start, int(token.tag[1]), tokens[index + 1].content)
            elif token.type in ("paragraph_open", "code_block", "heading_open"):
                self._text(span)
            elif token.type in ("fence", "html_block"):
                self._literal(span, token)
            elif token.type == "table_open":
                self._keep(span)
                self.document.tables.append(Table(span.start, self.section, []))
            elif token.type == "tr_open" and self.document.tables[-1].columns:
                self.document.tables[-1].rows.append((span.start, []))
            elif token.type == "inline" and tokens[index - 1].type in ("th_open", "td_open"):
                table = self.document.tables[-1]
                cells = table.rows[-1][1] if table.rows else table.columns
                cells.append(token.content)
            elif token.type == "hr" and not self.open:
                self.last = self.label = None

    def _is_title(self, span: range) -> bool:
        """Return True if the lines in `span`, which Markdown parsed as a heading, were meant as one.

        A checkbox or a multi-line paragraph followed by `---` is not a heading. There, the dashes are a
        separator and not an underline.
        """
        return len(span) <= 2 and not _LOOSE_BOX.match(self.document.lines[span.start])

    def _heading(self, line: int, level: int, title: str) -> None:
        parent = self.section
        while parent.parent and parent.level >= level:
            parent.end = line
            parent = parent.parent
        self.section = Section(line, level, (*parent.path, title[:_HEADING_MAX]), parent, end=parent.end)
        parent.children.append(self.section)
        self.document.sections.append(self.section)
        self.last = self.label = None

    def _item(self, line: int) -> None:
        parent = self.open[-1] if self.open else None
        is_same_line = parent is not None and parent.line == line
        marker = _MARKER.match(self.document.lines[line], self.content if is_same_line else 0)
        assert marker is not None
        if parent is None and not marker[1][0].isdigit():
            # People indent bullets below "1." by two columns, which is too little for Markdown.
            outer = self._enclosing(marker.start(1))
            parent = outer if outer and outer.marker.endswith(".") else None
        self.open.append(self._entry(line, marker, parent))

    def _enclosing(self, indent: int) -> Entry | None:
        """Return the list item under which a line indented by `indent` columns is nested, or None.

        Nesting takes at least two extra columns.
        """
        entry = self.last
        while entry and entry.indent + 2 > indent:
            entry = entry.parent
        return entry

    def _entry(self, line: int, marker: re.Match[str], parent: Entry | None) -> Entry:
        source = self.document.lines[line]
        self.content = marker.end()
        indent = len(source[: marker.start(1) if marker[1] else marker.end()].expandtabs(4))
        entry = Entry(line, indent, marker[1] or "", source[marker.end() :].strip(), self.section, parent)
        entry.label = self.label
        if box := _BOX.match(source, marker.end()):
            entry.mark = box[1].strip()
            entry.text = source[box.end() :].strip()
            entry.box = box.start(1) if box[1] else None
            entry.is_optional = bool(box[2])
        self.document.entries.append(entry)
        self.last = entry
        return entry

    def _text(self, span: range) -> None:
        """Assign each line of a paragraph to a list item or to the section. A checkbox starts a new item."""
        owner = self.open[-1] if self.open else None
        for index in span:
            line = self.document.lines[index]
            if owner and owner.line == index:
                continue
            if marker := _LOOSE_BOX.match(line):
                indent = len(line[: marker.start(1) if marker[1] else marker.end()].expandtabs(4))
                owner = self._entry(index, marker, self._enclosing(indent))
                if self.open:
                    self.open[-1] = owner
            # An unindented line continues the item only if that has a bullet, and the line is no tag or
            # label.
            elif owner and not (line[:1].strip() and (not owner.marker or _is_separate(line))):
                owner.lines.append(index)
            elif line.strip():
                owner = self.last = None
                label = _LABEL.fullmatch(line.strip())
                self.label = label and (label[1] or label[2]).rstrip(": ")
                self.section.prose.append(index)

    def _keep(self, span: range) -> None:
        """Assign lines to the enclosing list item, or else to the section's prose."""
        if self.open:
            self.open[-1].lines += (index for index in span if index != self.open[-1].line)
        else:
            self.section.prose += span
            self.last = self.label = None

    def _literal(self, span: range, token: Token) -> None:
        """Record a code block or HTML comment, and tell the user that checkboxes in it are ignored."""
        document = self.document
        is_code = token.type == "fence"
        (document.code if is_code else document.comments).update(span)
        if is_code or self.open:
            self._keep(span)
        if not is_code and (order := _ORDER.match(token.content.strip())):
            document.is_sequential = order[1].lower() == "sequential"
        content = token.content.removesuffix("\n").split("\n") if token.content else []
        is_closed = len(content) == len(span) - 2 if is_code else "-->" in token.content
        kind = "code block" if is_code else "comment"
        hidden = sum(bool(_LOOSE_BOX.match(line)) for line in content)
        if not is_closed and (hidden or not self.open):
            document.warn(
                span.start,
                f"This {kind} is never closed, so no tasks are read up to line {span.stop}. Close it.",
            )
        elif hidden:
            # A fence that was meant to close a block opens one if an inner block closed the outer.
            is_suspect = is_code and any(line.startswith(token.markup) for line in content)
            text = f"Checkboxes in this {kind} are not tasks ({hidden} ignored)."
            text += " If blocks are nested, give the outer one a longer fence." if is_suspect else ""
            document.remark(span.start, text, is_warning=is_suspect)


def _is_separate(line: str) -> bool:
    """Return True if an unindented line is an HTML tag or a label such as "Backend:".

    Such a line does not continue the list item above it.
    """
    return line.startswith("<") or bool(_LABEL.fullmatch(line.rstrip()))


def _block_tokens(lines: list[str], file: str) -> list[Token]:
    """Return the block tokens of a file. Raise `InvalidRequest` if it is nested too deeply."""
    tokens = _parser().parse("\n".join(_without_tilde_underlines(lines)) + "\n")
    for token in tokens:
        # Past its limit, the parser silently discards the rest of the file.
        if token.level > 2 * _DEPTH_MAX + 1 and token.map:
            raise InvalidRequest(
                f"{file}:{token.map[0] + 1}: lists or quotes are nested more than {_DEPTH_MAX} levels deep. "
                "Reduce the nesting."
            )
    return tokens


def _with_nested_fences(lines: list[str]) -> list[str]:
    """Return `lines` with longer fences around each code block that contains another code block.

    With fences of equal length, Markdown closes the outer block at the inner block's closing fence, and
    misreads what follows. An inner block is recognized by the language name on its opening fence.
    """
    result = list(lines)
    depth = 0
    start = 0
    is_nested = False
    for index, line in enumerate(lines):
        fence = _FENCE.fullmatch(line)
        if not fence:
            continue
        if not depth:
            depth = 1
            start = index
            is_nested = False
        elif fence[1]:
            depth = depth + 1
            is_nested = True
        else:
            depth -= 1
            if not depth and is_nested:
                result[start], result[index] = (lines[at].replace("`", "``", 1) for at in (start, index))
    return result


@cache
def _parser() -> MarkdownIt:
    parser = MarkdownIt("commonmark", {"maxNesting": 2 * _DEPTH_MAX + 4})
    parser.enable("table").disable(["inline", "text_join", "reference"])
    interrupts = ["paragraph", "blockquote"]
    parser.block.ruler.at("html_block", _comment, {"alt": interrupts})
    parser.block.ruler.at("blockquote", _quote, {"alt": [*interrupts, "list"]})
    return parser


def _starts_with(state: rules_block.StateBlock, line: int, prefix: str) -> bool:
    return state.src.startswith(prefix, state.bMarks[line] + state.tShift[line])


def _comment(state: rules_block.StateBlock, start: int, end: int, silent: bool) -> bool:
    """Parse an HTML comment as a block, but leave all other HTML as text.

    By default, markdown-it treats everything from an HTML tag to the next blank line as HTML. That would hide
    a list directly below a `<summary>` tag.
    """
    return _starts_with(state, start, "<!--") and rules_block.html_block(state, start, end, silent)


def _quote(state: rules_block.StateBlock, start: int, end: int, silent: bool) -> bool:
    """Parse a `>` block quote, looking only a limited distance ahead.

    The built-in rule of markdown-it may scan the whole file for each block quote.
    """
    if not _starts_with(state, start, ">"):
        return False
    stop = start + 1
    lazy_lines = 0
    while not silent and stop < end and lazy_lines < _LAZY_LINES_MAX and not state.isEmpty(stop):
        if not _starts_with(state, stop, ">") or state.sCount[stop] < state.blkIndent:
            lazy_lines += 1
        stop += 1
    return rules_block.blockquote(state, start, stop, silent)


def _without_tilde_underlines(lines: list[str]) -> list[str]:
    """Replace a `~~~~` underline below a title with dashes, so that it does not open a code block."""
    result = list(lines)
    is_in_code = False
    for index, line in enumerate(lines):
        if not line.startswith("~~~"):
            continue
        title = lines[index - 1].rstrip() if index else ""
        following = lines[index + 1] if index + 1 < len(lines) else ""
        is_below_title = title[:1].isalnum() and title[-1] not in ".:" and not _ITEM.match(title)
        is_underline = line.startswith("~~~~") and not line.rstrip().strip("~")
        fits = len(line) >= len(title) or not following.strip() or _ITEM.match(following)
        if not is_in_code and is_below_title and is_underline and fits:
            result[index] = "----"
        else:
            is_in_code = not is_in_code
    return result


def front_matter_length(lines: list[str]) -> int:
    """Return the number of lines of the front matter, including its delimiters, or 0 if there is none."""
    start = next((index for index, line in enumerate(lines) if not _LEADING.fullmatch(line)), 0)
    if lines[start].rstrip() != "---":
        return 0
    end = next((at for at in range(start + 1, len(lines)) if lines[at].rstrip() in ("---", "...")), 0)
    first = next((line for line in lines[start + 1 : end] if line.strip() and not line.startswith("#")), "")
    return end + 1 if _FIELD.match(first) else 0


def front_matter_names(lines: list[str]) -> set[str]:
    """Return the names of the top-level fields."""
    return {line.partition(":")[0] for line in lines if _FIELD.match(line)}


def _front_matter_is_sequential(lines: list[str]) -> bool | None:
    """Return True if the front matter says that tasks run in order, or False if in parallel.

    Reads `sequential: true|false` and `order: sequential|parallel`. Returns None if neither is present.
    """
    order = next(filter(None, map(_FRONT_MATTER_ORDER.match, lines)), None)
    return order and (order[1] or order[2]).lower() in ("true", "yes", "sequential")


def front_matter_texts(fields: dict[str, Any], name: str) -> list[str]:
    """Return the strings in a field, which may hold one or a list."""
    value = fields.get(name)
    return [
        text for text in (value if isinstance(value, list) else [value]) if text and isinstance(text, str)
    ]


def front_matter_text(fields: dict[str, Any], name: str) -> str:
    """Return a field as one string, which is empty if the field is missing."""
    return " ".join(front_matter_texts(fields, name))


def front_matter_fields(lines: list[str], file: str, offset: int = 0) -> dict[str, Any]:
    """Parse the front matter into a dict, with every scalar as a string.

    `offset` is the number of the file's lines that precede `lines`.

    Raises `InvalidRequest` if it is too long or is not valid YAML.
    """
    import yaml  # slow to import, and few plans need it

    kept = ["" if line.rstrip() == "---" or _LEADING.fullmatch(line) else line for line in lines[1:-1]]
    source = _HANDLE.sub(r"\1'\2'", "\n".join(kept))
    if len(source) > _FRONT_MATTER_CHARS_MAX:
        raise InvalidRequest(
            f"{file}:1: the front matter exceeds {_FRONT_MATTER_CHARS_MAX:,} characters. Shorten it."
        )
    try:
        fields = yaml.BaseLoader(source).get_single_data()
    except (yaml.YAMLError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)
        line = offset + (mark.line + 2 if mark else 1)
        cause = getattr(error, "problem", "it cannot be parsed")
        raise InvalidRequest(
            f"{file}:{line}: the front matter is not valid YAML ({cause}). "
            "Put values that contain punctuation in quotes."
        ) from None
    return fields if isinstance(fields, dict) else {}
