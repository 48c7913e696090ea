"""Sign-in and sessions of the web UI."""
