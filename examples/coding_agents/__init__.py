"""Workflows that call coding agents. Run them with `tessera up --app`."""
