"""Clients for the services that host repositories, issues and pull requests: GitHub, Gitea and Forgejo."""
