"""Former location of `tessera.queue.titles`."""

from tessera.queue.titles import given, of_beginning, of_brief, of_task

__all__ = ["given", "of_beginning", "of_brief", "of_task"]
