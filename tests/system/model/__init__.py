"""Stateful property tests: random operations run on a store and on an independent model of it."""
