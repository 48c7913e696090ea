"""Give Java, Maven and Gradle the sandbox's directories and proxy. They ignore the usual variables.

Every JVM reads `JAVA_TOOL_OPTIONS`, but reports that on standard error, where a test may not expect it. So
that variable is set only where the system's own home and temporary directories do not work, and never holds
the proxy's password.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit
from xml.etree.ElementTree import Element, SubElement, tostring

from tessera.repository import untrusted_files
from tessera.repository.sandbox import package_settings
from tessera.repository.sandbox.package_settings import MAVEN
from tessera.repository.sandbox.policy import Mode, Policy

# Commands share Maven's settings file, but each has its own password.
_PASSWORD: Final = "SANDBOX_PROXY_PASSWORD"  # noqa: S105
_LOCAL_HOSTS: Final = "localhost|*.localhost|127.*|[::1]"


def directory_variables(env: Mapping[str, str], home: Path, temporary: str) -> dict[str, str]:
    """Return the variables to add to `env`, so that every JVM uses these directories."""
    options = [_quoted(f"-Duser.home={home}"), _quoted(f"-Djava.io.tmpdir={temporary}")]
    if sys.platform == "darwin":  # Seatbelt does not take ::ffff:127.0.0.1 for localhost
        options.append("-Djava.net.preferIPv4Stack=true")
    return {"JAVA_TOOL_OPTIONS": " ".join([*options, env.get("JAVA_TOOL_OPTIONS", "")]).strip()}


def _quoted(option: str) -> str:
    """Quote an option for the JVM, which joins adjacent quotations and has no escape character."""
    return '"' + option.replace('"', '"\'"\'"') + '"'


def proxy_variables(env: Mapping[str, str], url: str) -> dict[str, str]:
    """Return the variables to add to `env`, so that Gradle and both wrappers use the proxy at `url`."""
    proxy = urlsplit(url)
    values = {"Host": proxy.hostname, "Port": proxy.port, "User": proxy.username, "Password": proxy.password}
    options = [f"-D{scheme}.proxy{key}={values[key]}" for scheme in ("http", "https") for key in values]
    options.append("-Djdk.http.auth.tunneling.disabledSchemes=")  # by default, a tunnel gets no password
    variables = {
        name: " ".join([env.get(name, ""), *options]).strip() for name in ("MAVEN_OPTS", "GRADLE_OPTS")
    }
    return variables | {_PASSWORD: proxy.password or ""}


def write_maven_settings(private: Path, real: Path, allowed: Policy, proxy_url: str | None) -> None:
    """Write the user's settings for Maven, and the proxy, to the sandbox's home directory `private`.

    Only there do all versions of Maven accept a proxy's password. The logins in the `real` home directory
    are left out, unless the sandbox may read that file.
    """
    text = package_settings.text_of(real / MAVEN)
    if allowed.mode_of((real / MAVEN).resolve()) is Mode.HIDDEN:
        text = package_settings.harmless_part(MAVEN, text)
    settings = package_settings.parse_xml(text)
    if proxy_url:
        _set_proxy(settings, proxy_url)
    content = tostring(settings)
    if untrusted_files.read(private, MAVEN, len(content)) != content:
        with suppress(OSError):  # a command has put something else there
            untrusted_files.write(private, MAVEN, content)


def _set_proxy(settings: Element, url: str) -> None:
    for unreachable in settings.findall("proxies"):
        settings.remove(unreachable)
    proxy = urlsplit(url)
    values = {
        "id": "sandbox",
        "host": proxy.hostname,
        "port": str(proxy.port),
        "username": proxy.username,
        "password": f"${{env.{_PASSWORD}}}",
        "nonProxyHosts": _LOCAL_HOSTS,
    }
    element = SubElement(SubElement(settings, "proxies"), "proxy")
    for tag, value in values.items():
        SubElement(element, tag).text = value
