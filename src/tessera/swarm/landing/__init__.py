"""Land finished branches: a pipeline of stages that ends in a target, such as the merge queue."""
