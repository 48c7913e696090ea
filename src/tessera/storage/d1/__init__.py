"""The Cloudflare D1 storage engine. It reaches the database through a Cloudflare Worker."""
