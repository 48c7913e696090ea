"""Let git log in with the forge's token if it has no credentials of its own.

A credential helper for the forge's origin reads the token from the environment of that one command. The
user's helpers are turned off for the command, because git would ask them to store the token.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.repository.config import FILE, Forge
from tessera.repository.forges import tokens
from tessera.repository.forges.model import ForgeUnavailable
from tessera.repository.git.command import Git, GitError
from tessera.repository.git.settings import words_of

NO_LOGIN: Final = re.compile(
    r"(could not read (Username|Password)|Authentication failed|Git credentials) for"
)
_TOKEN_VARIABLE: Final = "TESSERA_GIT_TOKEN"
_CREDENTIAL_HELPER: Final = (
    f"""!f() {{ printf 'username=x-access-token\\npassword=%s\\n' "${_TOKEN_VARIABLE}"; }}; f"""
)


class Credentials:
    """Runs git commands that connect to a remote."""

    def __init__(self, git: Git, forge: Forge | None, runtime: Runtime) -> None:
        self._git = git
        self._forge = forge
        self._runtime = runtime
        self._token: tokens.Token | None = None

    def run(
        self, command: Callable[[Git], object], with_token: Callable[[Git], object] | None = None
    ) -> bool:
        """Call `command`, and again with the token if the forge asks for a login. Return True in that case.

        If `command` runs hooks, which would inherit the token, pass a replacement for it as `with_token`.
        """
        try:
            command(self._git)
        except GitError as error:
            forge = self._forge
            if forge is None or not NO_LOGIN.search(str(error)) or forge.address.host not in str(error):
                raise
            try:
                self._run_with_token(with_token or command, forge)
            except (InvalidRequest, ForgeUnavailable) as cause:
                raise GitError(f"{error}\n{cause}") from None
            return True
        return False

    def without_tokens(self) -> Git:
        """Return a git runner whose environment has none of the forge's tokens."""
        return replace(self._git, env=tokens.removed(self._forge, self._git.env, os.environ))

    def _run_with_token(self, command: Callable[[Git], object], forge: Forge) -> None:
        token = self._token = self._token or tokens.find(forge, os.environ, self._runtime)
        address = forge.address
        value = token.value
        origin = f"{'https' if address.is_github_cloud else address.scheme}://{address.host}"
        git = replace(
            self._git, settings=("credential.helper=", f"credential.{origin}.helper={_CREDENTIAL_HELPER}")
        )
        try:
            command(replace(git, env={**git.env, _TOKEN_VARIABLE: value}))
        except GitError as error:
            if not (NO_LOGIN.search(str(error)) and token.renew(value)):
                raise GitError(token.redact(str(error))) from None
            command(replace(git, env={**git.env, _TOKEN_VARIABLE: token.value}))


def require_token_command_outside(forge: Forge, root: Path) -> None:
    """Raise `InvalidRequest` if `token_command` names a path in the checkout, where agents' work lands."""
    for word in words_of(forge.token_command or "")[1:]:
        path = Path("/", os.path.expanduser(os.path.expandvars(word)))
        if any(Path(os.path.realpath(step)).is_relative_to(root) for step in (path, *path.parents)):
            raise InvalidRequest(
                f"{FILE}: `token_command` uses {path}. Agents can change the repository's files, and the"
                f" command runs outside the sandbox: move the file out of {root}"
            )
