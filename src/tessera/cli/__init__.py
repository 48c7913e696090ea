"""The `tessera` command-line interface."""

import gc
import sys

if sys.platform == "win32":
    from tessera.core.system.windows import USE_WSL

    sys.exit(f"error: the `tessera` command {USE_WSL}")

# By default Python collects garbage after every 700 new objects. Imports create many objects that are never
# freed, so raise the threshold before click is imported. A claim then needs no collection.
gc.set_threshold(45_000)
