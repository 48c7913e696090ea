"""The conformance suite: a specification and tests that every Tessera backend must pass."""
