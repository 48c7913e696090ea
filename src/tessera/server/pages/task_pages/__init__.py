"""The pages that list, show and change tasks."""
