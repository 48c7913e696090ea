"""Building blocks for every other package: errors, limits, time and JSON. Nothing here uses a store."""
