"""Tests that apply only to services: HTTP responses, authentication and authorization."""
