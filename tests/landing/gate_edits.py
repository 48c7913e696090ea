"""Sample files and edits for the gates. `«old¦new»` marks an edit."""

from __future__ import annotations

import re
from functools import partial

from tessera.landing.gates import check_definition, edits
from tessera.landing.gates.findings import Change

TOKEN = "ghp_" + "aB3dE6gH9" * 4
KEY = "-----BEGIN " + "PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n"
PY = "def test_add():\n    assert add(1, 2) == 3\n"
JS = "it('adds', () => {\n  expect(add(1, 2)).toBe(3)\n})\n"
GO = "func TestAdd(t *testing.T) {\n\tequal(t, Add(1, 2), 3)\n}\n"
RUST = "#[test]\nfn adds() {\n    assert_eq!(add(1, 2), 3);\n}\n"
JAVA = "  @Test\n  void adds() {\n    assertEquals(3, add(1, 2));\n  }\n"
RUBY = "it 'adds' do\n  expect(add(1, 2)).to eq 3\nend\n"


def sides(text: str) -> list[str]:
    return [re.sub(r"(?s)«(.*?)¦(.*?)»", group, text) for group in (r"\1", r"\2")]


def edit(path: str, text: str) -> list[Change]:
    (old, new) = sides(path)
    (before, after) = sides(text)
    return [Change(old, before, after)] if old == new else [Change(old, before, ""), Change(new, "", after)]


def relevant(path: str, text: str) -> list[edits.Edit]:
    (change,) = edit(path, text)
    found = list(edits.split(change, partial(check_definition.checking_part, path)))
    assert edits.applied(change.before, {each: each.new for each in found}) == change.after
    return [each for each in found if each.is_relevant]
