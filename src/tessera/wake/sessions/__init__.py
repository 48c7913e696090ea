"""Discovery of and delivery to live agent sessions, with one module per agent program."""
