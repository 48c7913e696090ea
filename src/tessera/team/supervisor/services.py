"""The services that `tessera up` runs beside the agents: the web UI, with its API key, and the wake service.

The web UI's key is an admin key, so it is stored outside the repository, in Tessera's state directory. The
checkout has only a symbolic link to the key, `.tessera/key`, so copying the repository does not copy the
secret.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.errors import Unauthorized
from tessera.core.limits import DAY_SECONDS, LABEL_CHARS_MAX, SECOND_US
from tessera.core.locations.store_urls import is_service
from tessera.core.runtime import Runtime
from tessera.core.settings import from_environ
from tessera.core.system.child_process import SupervisedProcess
from tessera.core.system.disk_writes import atomic_write
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.repository import config
from tessera.repository.config import TeamConfig
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import CONTROL_DIRECTORY, Checkout
from tessera.team.agents.launching.programs import TESSERA
from tessera.wake import Client, WakeError, gita

KEY_FILE: Final = "key"
RENEW_DAYS: Final = 7  # before expiry. The old key stays valid until then, so its sessions continue.


def service_processes(
    settings: TeamConfig, root: Path, env: Mapping[str, str], say: Callable[[str], object], runtime: Runtime
) -> list[SupervisedProcess]:
    """Return the services that the team needs. A store that is a service has its own web UI."""
    commands = {}
    if not is_service(env["TESSERA_STORE"]):
        commands["the web UI"] = web_ui_arguments(settings, env)
        if settings.port and not _is_free(settings.port):
            problem = f"the web UI cannot start, because port {settings.port} is in use"
            say(f"{problem}: change `port` in {config.FILE}")
    if needs_wake_service(settings, root, env, runtime):
        commands["the wake service"] = ["wake", "serve"]
    env = {"TESSERA_LOG_REQUESTS": "errors", **env}  # an open page would flood the terminal
    return [SupervisedProcess(name, (*TESSERA, *args), env, runtime) for name, args in commands.items()]


def web_ui_arguments(settings: TeamConfig, env: Mapping[str, str]) -> list[str]:
    """Return the `tessera` arguments that serve the web UI.

    Without a `port` setting, the web UI uses the default port, or a free port if the default is taken.
    """
    if settings.port is None:
        return ["serve", "--link-only", "--port", str(from_environ(env).port), "--port-fallback"]
    return ["serve", "--link-only", "--port", str(settings.port)]


def needs_wake_service(settings: TeamConfig, root: Path, env: Mapping[str, str], runtime: Runtime) -> bool:
    """Return True if this team should start the wake service, which sends prompts to idle agents.

    All of these must hold:

    - The team has interactive agents.
    - No wake service is running yet.
    - The repository is registered with gita, the multi-repository tool whose list the service uses.
    """
    registry = gita.Registry(gita.registry_path(env), runtime)
    if any(block.live for block in settings.agents) and registry.name_of(root) is not None:
        try:
            Client().ping()
        except WakeError:
            return True
    return False


def _is_free(port: int) -> bool:
    """Return True if a service could listen on a loopback port."""
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def renew_key(store: Tessera, checkout: Checkout, runtime: Runtime) -> bool:
    """Issue and save a new API key for the web UI if needed. Return True if a key was issued.

    A new key is needed if the saved one is missing, is invalid or expires within 7 days.
    """
    path = state_directory.ensure(checkout, runtime) / KEY_FILE
    now_us = runtime.now_us()
    _link_key(checkout, path)
    expiry = path.with_suffix(".expires")
    with suppress(OSError, ValueError, Unauthorized):
        store.as_key(path.read_text()).queues()
        if int(expiry.read_text()) > now_us + RENEW_DAYS * DAY_SECONDS * SECOND_US:
            return False
    issued = store.issue_key(name=_key_name(checkout), scopes=["admin", "store"])
    with atomic_write(path) as file:
        file.write(issued.key.encode())
    expiry.write_text(str(instant_us(issued.grant.expires_at)))
    return True


def shown_key_path(checkout: Checkout, runtime: Runtime) -> Path:
    """Return the path of the web UI's key file, in the form to show to the user."""
    link = Path(CONTROL_DIRECTORY, KEY_FILE)
    return link if (checkout.root / link).exists() else state_directory.ensure(checkout, runtime) / KEY_FILE


def has_key(checkout: Checkout) -> bool:
    """Return True if `tessera up` has saved a web UI key file for `checkout`."""
    directories = (state_directory.find(checkout), checkout.root / CONTROL_DIRECTORY)
    return any((directory / KEY_FILE).exists() for directory in directories if directory)


def revoke_keys(store: Tessera, checkout: Checkout) -> None:
    """Revoke all web UI keys that were issued for this checkout."""
    issued = store.keys()
    for key in issued:
        if key.name == _key_name(checkout) and key.revoked_at is None:
            store.revoke_key(key.key_id)


def _link_key(checkout: Checkout, path: Path) -> None:
    """Make `.tessera/key` in the checkout a symbolic link to the key file `path`.

    Older releases stored the key itself in `.tessera/key`. Such a key is first moved to `path`.
    """
    link = checkout.control_path(KEY_FILE)
    if link.is_file() and not link.is_symlink():
        for old in filter(Path.exists, (link.with_suffix(".expires"), link)):
            with atomic_write(path.with_name(old.name)) as file:
                file.write(old.read_bytes())
            old.unlink()
    if link.resolve() != path.resolve():
        link.unlink(missing_ok=True)
        with suppress(OSError):  # the file system has no symbolic links
            link.symlink_to(path)


def _key_name(checkout: Checkout) -> str:
    return f"tessera up in {checkout.root}"[-LABEL_CHARS_MAX:]
