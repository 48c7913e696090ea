"""Ruby."""

from __future__ import annotations

from typing import Final

from tessera.repository.languages.language import Hosts, Language
from tessera.repository.languages.syntax import STRING, Syntax

_SYNTAX: Final = Syntax(
    files=r"(_(test|spec)|(^|/)(test|spec)_[^/]*)\.rb$",
    comments=r"#.*|^=begin[\s\S]*?^=end|^__END__[\s\S]*",
    test=rf"^[ \t]*(?:def (test_\w+)|[xf]?(?:it|test|specify|scenario)[ (]+({STRING}|(?=\{{)))",
    skip=r"^[ \t]*(?:skip|pending|omit|xit|xspecify|xscenario)\b|\A.*, *:?(?:skip|pending)\b",
    skip_all=r"\bx(?:describe|context)\b|\b(?:describe|context)\b.*, *:?(?:skip|pending)\b",
)

LANGUAGE: Final = Language(
    name="Ruby",
    manifests="Gemfile",
    sources=r"\.rb$",
    programs="bundle|rake|rspec|rails|ruby",
    hosts=Hosts(
        registries={"Gemfile": ["rubygems.org", "index.rubygems.org"]},
        downloads={"Gemfile.lock": "remote: .*"},
    ),
    syntaxes=[_SYNTAX],
)
