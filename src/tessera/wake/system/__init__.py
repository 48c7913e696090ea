"""What the operating system knows about processes and their terminals."""
