"""The earlier path of `tessera.features.queue`. New code imports from `tessera.models`."""

from tessera.queue import models

__all__ = ["models"]
