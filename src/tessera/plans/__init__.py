"""Read plan files, such as checklists and issue exports, into tasks with dependencies."""
