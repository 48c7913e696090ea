"""A fake GitHub Enterprise Server, modelled on GitHub's documentation and OpenAPI description."""
