"""How agents and bridges report their activity, and acknowledge wake-up prompts."""
