"""The command line."""

import gc

# Python looks for garbage after each 700 new objects. A command makes many as it loads, all of them to stay.
# So this comes before click is loaded.
gc.set_threshold(30_000)
