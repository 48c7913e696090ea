"""Authorization: API keys, their grants, and approvals."""
