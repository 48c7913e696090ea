"""Find live agent sessions and deliver wake-up prompts to them. One module per agent program."""
