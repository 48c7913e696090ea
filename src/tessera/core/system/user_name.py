"""The name under which the operating system's user appears in answers and messages."""

from __future__ import annotations

import os


def user_name() -> str:
    """Return the current user's login name, or "user UID" if the system has none."""
    import pwd  # imported lazily: Windows lacks it

    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return f"user {os.getuid()}"
