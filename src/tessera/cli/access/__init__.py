"""Commands for API keys and approvals."""
