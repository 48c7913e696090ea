"""Requeue lineage: a failed task stays as it is, and a successor takes its place in the workflow."""
