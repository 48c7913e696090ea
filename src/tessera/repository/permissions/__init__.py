"""Parse an agent's permission requests, and ask a person about requests that no rule allows."""
