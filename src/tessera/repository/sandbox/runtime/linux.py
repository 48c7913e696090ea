"""The sandbox-runtime backend on Linux, where the library produces options for bubblewrap."""

from __future__ import annotations

import os
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import Final

from tessera.repository.sandbox.bubblewrap import Bubblewrap
from tessera.repository.sandbox.policy import Mode, Policy
from tessera.repository.sandbox.runtime import library, probes

# These would take a command out of its process group, and end a setup command's servers with it.
_OMITTED: Final = ("--new-session", "--die-with-parent", "--")


class LinuxRuntime(Bubblewrap):
    """Sandboxes commands with sandbox-runtime's mounts and namespaces, and Tessera's network filter."""

    name = library.NAME

    @cached_property
    def _package(self) -> Path:
        return library.find_library(self.say)

    def problem(self) -> str | None:
        """Return why sandbox-runtime is unusable or unsafe on this machine, or None if it works."""
        if problem := super().problem():
            return f"it needs bubblewrap, but {problem}"
        return probes.probe_problem(self)

    def describe(self) -> list[str]:
        """Return short sentences for the user about what this sandbox enforces."""
        files, _, *others = super().describe()
        return [files, "Temporary files: /tmp is denied, so programs must use $TMPDIR.", *others]

    def temporary_directory(self, policy: Policy) -> Path:
        """Return a short alias for the sandbox's temporary directory."""
        return self._short_paths.temporary_directory(policy)

    def _options(self, policy: Policy) -> list[str]:
        grants = {self._short_paths.holder(policy).resolve(): Mode.READ, **dict(policy.grants())}
        if device := next((path for path in grants if Path("/dev") in path.parents), None):
            raise OSError(f'{self.name} cannot expose {device} in /dev: set `backend = "bubblewrap"`')
        program, *options = library.command_prefix(
            self._package,
            "Linux",
            grants,
            allowAllUnixSockets=True,  # an agent's tools need one, and the mounts hide the others
            ripgrepConfig={"command": "true"},  # it would search only the package's own directory
        )
        if program != "bwrap":
            raise OSError(f'{self.name} cannot mount {len(grants)} paths: set `backend = "bubblewrap"`')
        covers = [path for option, path in pairwise(options) if option == "--tmpfs"]
        options = ["--unshare-ipc", *(option for option in options if option not in _OMITTED)]
        for path, mode in grants.items():  # the library mounts a readable directory over its writable parts
            if mode is Mode.WRITE and any(parent in grants for parent in path.parents):
                options += ["--bind", str(path), str(path)]
        for link, target in _links(policy).items():
            if any(map(link.is_relative_to, covers)):
                options += ["--symlink", target, str(link)]
        # Otherwise a write to a hidden path would seem to succeed.
        return [*options, *(word for path in covers for word in ("--remount-ro", path))]


def _links(policy: Policy) -> dict[Path, str]:
    """Return the symbolic links that a sandbox needs, but that are in none of `policy.grants()`."""
    split = {parent for path in policy.with_mode(Mode.HIDDEN) for parent in path.parents}
    entries = (each for path in split if policy.mode_of(path) is not Mode.HIDDEN for each in path.glob("*"))
    return {**policy.links, **{entry: os.readlink(entry) for entry in entries if entry.is_symlink()}}
