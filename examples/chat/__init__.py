"""A chat for two tenants, with streamed replies, a stop button, an approval and a budget each."""
