"""Check that a replayed call has the inputs that were recorded, and redo what its step changed in them."""

from tessera.durable.inputs.comparison import Inputs
from tessera.durable.inputs.reader import InputReader

__all__ = ["InputReader", "Inputs"]
