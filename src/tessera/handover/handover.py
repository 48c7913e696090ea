"""Former location of `tessera.queue.handover`."""

from tessera.queue.handover import progress, title_of, titles_of

__all__ = ["progress", "title_of", "titles_of"]
