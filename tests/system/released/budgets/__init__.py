"""Budgets that a release stored."""
