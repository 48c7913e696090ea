"""The store's features. Each package has the operations, models and SQL of one: see docs/architecture.md."""
