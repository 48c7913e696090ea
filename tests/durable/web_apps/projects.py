"""Write small projects, and run their commands."""

import os
import re
import subprocess
import sys
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict

GUIDES = Path(__file__).parents[3] / "docs" / "guides"
PROGRAMS = Path(sys.executable).parent


def environment(**variables):
    return os.environ | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}", **variables}


def run(directory, command, **variables):
    """Run a shell command that must succeed, and return all its output."""
    done = subprocess.run(
        ["sh", "-ec", command],
        cwd=directory,
        env=environment(**variables),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def copy_from_guide(page, name, directory):
    text = (GUIDES / page).read_text(encoding="utf-8")
    (directory / name).write_text(re.search(rf"```python\n(# {name}\n.*?)```", text, re.DOTALL)[1])


def django_project(directory, url=None, **files):
    """Create the project `shop` with further modules. With a URL, it uses PostgreSQL and Django's pool."""
    run(directory, "django-admin startproject shop .")
    for name, text in files.items():
        (directory / f"{name}.py").write_text(text)
    if url:
        options = conninfo_to_dict(url) | {"pool": True}
        default = {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": options.pop("dbname"),
            "OPTIONS": options,
        }
        with (directory / "shop/settings.py").open("a") as settings:
            settings.write(f"DATABASES = {dict(default=default)}\n")
