"""Pipelines that a released version started and this version must finish."""
