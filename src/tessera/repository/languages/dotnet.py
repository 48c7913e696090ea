""".NET, whose projects are recognized. The user supplies the commands."""

from __future__ import annotations

from typing import Final

from tessera.repository.languages.language import Hosts, Language

LANGUAGE: Final = Language(
    name=".NET",
    manifests=r".*\.(sln|[cf]sproj)",
    sources=r"\.[cf]s$",
    programs="dotnet",
    hosts=Hosts(registries={"*.csproj *.fsproj": ["api.nuget.org"]}),
)
