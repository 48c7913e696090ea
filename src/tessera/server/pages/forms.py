"""What every form of the web UI does by default, with or without JavaScript.

A template writes a plain `<form method="post">` with the hidden CSRF field `form`. Each action has a form of
its own, so that Enter in a field presses that field's button. The handler then does one of three things:

- It returns `done(request, path, "Note added.")`. The page at `path` shows that result once, and its forms
  are empty again.
- It raises a `TesseraError`. The form's page is shown again, with the error in the form and with what was
  typed. An error that starts with `NAME: ` marks the field of that name, and names it by its label. If the
  form, its page or the session is gone, the error is shown with a copy of the typed text. A GET form shows
  its errors in the same way.
- It renders a page that asks for more, in a `<section class="follow-up">` with a form of its own.

`static/live.js` does the same without leaving the page, unless a form has the attribute `data-plain` or
its button has `formaction`.

A form is recognised by its action, its last text field and its hidden fields. Typed text therefore never
moves to a form about another thing, such as a task's next question. Hidden fields that change with time must
be in `_VOLATILE`.

A form that edits something must not write the fields for which `request.is_untouched` is true. Their values
may be out of date.

This module edits rendered HTML. Templates escape all data, so its patterns match only real tags.

Why: docs/decisions/web-ui.md#forms
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from html import escape, unescape
from typing import Final, NamedTuple

from tessera.server.pages.user_text import text

# The fields that every form gets: its page's address, its identity, and its text fields' names and values.
PAGE: Final = "_page"
_IDENTITY: Final = "_form"
_TYPED: Final = "_typed"
SHOWN: Final = "_shown"  # the `fingerprint` of each value
SCRIPTED: Final = "_scripted"  # added by live.js, which follows redirects itself
OWN_FIELDS: Final = (PAGE, _IDENTITY, _TYPED, SHOWN, SCRIPTED)

_VOLATILE: Final = ("form", "next", "seen", "until")
_MAIN: Final = re.compile(r"(<main\b[^>]*>)(.*)(?=</main>)", re.DOTALL)
_FORM: Final = re.compile(r"(<form\b[^>]*>)(.*?)(?=</form>)", re.DOTALL)
_CONTROL: Final = re.compile(r"<input\b[^>]*>|<(textarea|select)\b[^>]*>.*?</\1>", re.DOTALL)
_OPTION: Final = re.compile(r"(<option\b[^>]*>)([^<]*)")
_LABEL: Final = re.compile(r"(<label\b[^>]*>)(.*?)</label>", re.DOTALL)
_DETAILS: Final = re.compile(r"<details\b[^>]*>|</details>")
_ATTRIBUTE: Final = re.compile(r'\s([\w-]+)(?:="([^"]*)")?')
_TAG: Final = re.compile(r"<[^>]*>")
_FIELD_ERROR: Final = re.compile(r"(?:[\w.]+\.)?(\w+): (.*)", re.DOTALL)
_API_KEY: Final = re.compile(r"tessera_[\w-]{43}(?![\w-])")
_CHOICES: Final = ("checkbox", "radio")


class Refusal(NamedTuple):
    """The error of a submitted form, and the values that were submitted."""

    message: str
    values: Mapping[str, Sequence[str]]

    def value(self, name: str) -> str:
        """Return a field's value."""
        return next(iter(self.values.get(name, ())), "")


def finish(page: str, address: str, result: str, refusal: Refusal | None) -> str:
    """Prepare the forms of the page at `address`, and show the result or the refusal of a submitted form."""
    main = _MAIN.search(page)
    if main is None:
        return page
    content = _identified(main[2], address) if address else main[2]
    if refusal is not None:
        content = _with_refusal(content, refusal)
    notice = f'<p id="result" role="status" dir="auto">{escape(text(result))}</p>\n' if result else ""
    return page[: main.start()] + notice + main[1] + content + page[main.end() :]


def without_keys(page: str, submitted: Mapping[str, Sequence[str]]) -> str:
    """Remove from a page every API key that was pasted into the submitted form."""
    keys = {key for values in submitted.values() for value in values for key in _API_KEY.findall(value)}
    return _API_KEY.sub(lambda key: "" if key[0] in keys else key[0], page) if keys else page


def plain(value: str) -> str:
    """Undo what a browser does to the text of a field."""
    return value.replace("\r\n", "\n").replace("\r", "\n").replace("\0", "\ufffd").strip()


def fingerprint(name: str, value: str) -> str:
    """Return a digest of a text field's name and value."""
    return hashlib.sha256(f"{name}={plain(value)}".encode(errors="replace")).hexdigest()[:16]


def shows_refusal(page: bytes) -> bool:
    """Return True if a finished page shows a refusal inside the form that was submitted."""
    return b' id="refusal" data-field="' in page


def _identified(content: str, address: str) -> str:
    """Add to each POST form the fields with which its page can be shown again after an error."""
    seen: Counter[str] = Counter()

    def identify(form: re.Match[str]) -> str:
        if _attributes(form[1]).get("method") != "post":
            return form[0]
        controls = _controls(form[2])
        texts = [each for each in controls if each.get("type") not in ("hidden", *_CHOICES)]
        typed = [each["name"] for each in texts]
        shown = " ".join(fingerprint(each["name"], each.get("value", "")) for each in texts)
        hidden = [each for each in controls if each.get("type") == "hidden" and each["name"] not in _VOLATILE]
        identity = hashlib.sha256(repr((_attributes(form[1]).get("action"), typed[-1:], hidden)).encode())
        seen[identity.hexdigest()] += 1
        name = f"{identity.hexdigest()[:12]}-{seen[identity.hexdigest()]}"
        fields = {PAGE: address, _IDENTITY: name, _TYPED: " ".join(typed), SHOWN: shown}
        inputs = (f'<input type="hidden" name="{key}" value="{escape(fields[key])}">' for key in fields)
        return _with(form[1], {"data-form": name}) + form[2] + "".join(inputs)

    return _FORM.sub(identify, content)


def _with_refusal(content: str, refusal: Refusal) -> str:
    """Show the error and the typed values in the submitted form, or at the top if that is not on the page."""
    form = next((form for form in _FORM.finditer(content) if _was_submitted(form, refusal)), None)
    if form is None:
        alert = "" if 'role="alert"' in content else _alert(refusal.message)
        copy = _copy_of_typed(refusal)
        return alert + copy + content if alert else content + copy
    message = refusal.message
    field = ""
    if (named := _FIELD_ERROR.fullmatch(message)) and (labelled := _labelled(form[2], named[1])):
        field, label = labelled
        message = f"{label}: {named[2]}"
    filled = _CONTROL.sub(lambda control: _filled(control[0], refusal, field), form[2])
    before = _unfolded(content[: form.start()])
    return (
        before + form[1] + _alert(message, f' data-field="{escape(field)}"') + filled + content[form.end() :]
    )


def _was_submitted(form: re.Match[str], refusal: Refusal) -> bool:
    attributes = _attributes(form[1])
    if attributes.get("method") == "get":
        names = {control["name"] for control in _controls(form[2]) if control.get("type") != "hidden"}
        return "form" not in refusal.values and not names.isdisjoint(refusal.values)
    return attributes.get("data-form") == refusal.value(_IDENTITY)


def _alert(message: str, more: str = "") -> str:
    start = f'<p class="notice invalid" role="alert" dir="auto" id="refusal"{more}>'
    return f"{start}{escape(text(_API_KEY.sub('', message)))}</p>"


def _copy_of_typed(refusal: Refusal) -> str:
    typed = "\n\n".join(filter(str.strip, map(refusal.value, refusal.value(_TYPED).split())))
    if not typed:
        return ""
    box = f'<textarea rows="4" dir="auto" readonly>\n{escape(typed)}</textarea>'
    return f'<label class="unsaved">What you typed, which was not saved {box}</label>'


def _labelled(form: str, name: str) -> tuple[str, str] | None:
    """Return the name and the label of the field that an error calls `name`."""
    control = next((each for each in _controls(form) if each["name"] in (name, f"new_{name}")), None)
    if control is None:
        return None
    for tag, inside in _LABEL.findall(form):
        if control in _controls(inside) or _attributes(tag).get("for", "") == control.get("id"):
            return control["name"], unescape(_TAG.sub("", _CONTROL.sub("", inside))).strip()
    return (control["name"], control["aria-label"]) if "aria-label" in control else None


def _filled(control: str, refusal: Refusal, invalid_name: str) -> str:
    """Return an input, a text area or a select with its submitted value."""
    end = control.index(">") + 1
    tag = control[:end]
    attributes = _attributes(tag)
    name = attributes.get("name")
    if name is None or (attributes.get("type") in ("hidden", "password") and name != SHOWN):
        return control
    values = refusal.values.get(name, ())
    if name == invalid_name:
        tag = _with(tag, {"aria-invalid": "true", "aria-describedby": "refusal", "autofocus": ""})
    if attributes.get("type") in _CHOICES:
        return _with(tag, {"checked": "" if attributes.get("value", "on") in values else None})
    if not values:
        return control
    if tag.startswith("<input"):
        return _with(tag, {"value": refusal.value(name)})
    if tag.startswith("<textarea"):
        return f"{tag}\n{escape(refusal.value(name))}</textarea>"  # browsers drop the first line break

    def select(option: re.Match[str]) -> str:
        is_chosen = _attributes(option[1]).get("value", unescape(option[2])) in values
        return _with(option[1], {"selected": "" if is_chosen else None}) + option[2]

    return tag + _OPTION.sub(select, control[end:])


def _unfolded(start: str) -> str:
    """Open the `<details>` elements that enclose the end of `start`."""
    enclosing: list[re.Match[str]] = []
    for tag in _DETAILS.finditer(start):
        if tag[0].startswith("</"):
            enclosing.pop()
        else:
            enclosing.append(tag)
    for tag in reversed(enclosing):
        start = start[: tag.start()] + _with(tag[0], {"open": ""}) + start[tag.end() :]
    return start


def _controls(html: str) -> list[dict[str, str]]:
    """Return the attributes of each named input, text area and select. A text area's text is its `value`."""
    found = []
    for control in _CONTROL.finditer(html):
        tag, _, inside = control[0].partition(">")
        content = {"value": unescape(inside.removesuffix("</textarea>"))} if control[1] == "textarea" else {}
        found.append(_attributes(tag) | content)
    return [attributes for attributes in found if "name" in attributes]


def _attributes(tag: str) -> dict[str, str]:
    return {name: unescape(value) for name, value in _ATTRIBUTE.findall(tag)}


def _with(tag: str, changes: Mapping[str, str | None]) -> str:
    """Return a start tag with changed attributes. None removes an attribute."""
    kept = _ATTRIBUTE.sub(lambda attribute: "" if attribute[1] in changes else attribute[0], tag)
    added = (f' {name}="{escape(value)}"' for name, value in changes.items() if value is not None)
    return f"{kept[:-1]}{''.join(added)}>"
