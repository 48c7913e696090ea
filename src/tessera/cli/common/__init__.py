"""Options, input, output and formatting that all commands share."""
