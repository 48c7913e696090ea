"""Finding live agent sessions and delivering wakes to them, with one module per agent program."""
