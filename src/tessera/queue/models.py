"""An import path that earlier examples used. New code imports from `tessera.models`.

This is a file, unlike the paths in `core/moved_modules.py`, so that type checkers find it.
"""

import sys

from tessera.features.queue import models as _current
from tessera.features.queue.models import *  # noqa: F403

sys.modules[__name__] = _current
