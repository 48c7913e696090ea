"""Full-text search over records and objects (together called nouns), and lookup of reflexes.

A reflex is a record that maps a situation to the step to take.
"""
