"""Check that a replayed call is the one that was recorded, and repeat what its step changed in plain data.

`reader` collects a step's inputs, `snapshot` copies and hashes them, and `comparison` checks them against the
history. `changes` decides which of a step's changes are repeated, and at which a replay must stop.

These modules share a few terms:

- An *outline* is a copy of a value for hashing, which is the same in every process.
- A *trait* is an attribute that may identify an object that is not plain data, such as a client's URL.
- A *label* names an input, such as "argument 1", "self" or the name of a captured variable. "*total" is the
  cell of a variable that the step assigns, "self.id" is a trait, and "item'" is a second variable `item`.
- An object is *older* if it existed before the run began. See `objects.Lifetimes`.
"""
