"""Read the plans that people already have, and turn them into tasks with dependencies."""

from typing import Final

# A task that only waits for others, so that a task can depend on more tasks than the store allows.
JOIN_KIND: Final = "tessera.join"
REPLACED: Final = "Replaced by a newer version from its plan"  # the reason for a cancellation
