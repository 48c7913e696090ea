"""Commands that serve a store over HTTP."""
