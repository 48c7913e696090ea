"""Decode, measure, escape and format text."""
