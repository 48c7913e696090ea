"""Install Debian's libraries for Java, PHP and Ruby, which conda-forge lacks.

They contain no machine code, so they work with any build of the language, and need nothing from the system.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from make.programs import debian


def _install_maven_repository(packages: list[str], prefix: Path) -> None:
    debian.unpack_with_dependencies(packages, prefix, r"lib\S+-java|junit\d?")


def _install_php_programs(packages: list[str], prefix: Path) -> None:
    debian.unpack_with_dependencies(packages, prefix, r"php-\S+|phpunit\S*|jsonlint")
    # Debian's libraries find each other through the include path. They can be older than this PHP.
    settings = f'include_path = ".:{prefix}/usr/share/php"\nerror_reporting = E_ALL & ~E_DEPRECATED\n'
    (prefix / "lib/php.ini").write_text(settings)
    for command in packages:
        _use_interpreter(prefix, command, "php")


def _install_rspec(packages: list[str], prefix: Path) -> None:
    debian.unpack_with_dependencies(packages, prefix, r"ruby-rspec\S*|ruby-diff-lcs")
    [gems] = prefix.glob("lib/ruby/gems/*")
    shutil.copytree(prefix / "usr/share/rubygems-integration/all", gems, dirs_exist_ok=True)
    _use_interpreter(prefix, "rspec", "ruby")


def _use_interpreter(prefix: Path, command: str, interpreter: str) -> None:
    """Move a script from `usr/bin` to `bin`, and make it run with the interpreter there."""
    _, _, source = (prefix / "usr/bin" / command).read_text().partition("\n")
    script = prefix / "bin" / command
    source = source.replace("/../share/", "/../usr/share/")
    script.write_text(f"#!{prefix}/bin/{interpreter}\n{source}")
    script.chmod(0o755)


INSTALLERS = {
    "maven-repository": _install_maven_repository,
    "php": _install_php_programs,
    "ruby": _install_rspec,
}
