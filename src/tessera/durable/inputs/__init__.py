"""Check that a replayed call is the one that was recorded, and repeat what its step changed in plain data.

`reader` collects a step's inputs. `comparison` checks its arguments, and `surroundings` its captured
variables and objects. `changes` decides which changes are repeated, and at which a replay must stop.

A *label* names an input, such as "argument 1", "self" or the name of a captured variable. "*total" is the
cell of a variable that the step assigns, "self.id" is a trait, and "item'" is a second variable named `item`.
An object is *older* if it existed before the run began. See `lifetimes`.
"""

from tessera.durable.inputs.comparison import Inputs
from tessera.durable.inputs.reader import InputReader

__all__ = ["InputReader", "Inputs"]
