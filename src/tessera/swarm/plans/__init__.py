"""Read plan files, such as checklists and issue exports, into tasks with dependencies."""

from tessera.features.user_tasks.names import JOIN_KIND as JOIN_KIND
