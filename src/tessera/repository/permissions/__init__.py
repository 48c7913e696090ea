"""What an agent may do without asking a person: which files, shell commands and hosts it may use."""
