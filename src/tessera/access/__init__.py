"""Authorization: API keys, their permissions (grants), and approvals for issuing `public` keys."""
