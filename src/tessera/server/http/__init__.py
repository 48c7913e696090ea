"""Requests, responses and routes, independent of the server that carries them."""
