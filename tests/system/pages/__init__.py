"""The manual's examples run as printed, and print what the manual shows.

A page's `sh` and `python` blocks run in order, in a terminal and an empty directory, with the offline model.

- A `text` block is the output of the block before it. See `comparison.py` for what may differ.
- A Python block that begins with `# NAME.py` is saved under that name, and so is a TOML block. Other
  consecutive Python blocks are one program.
- A command must succeed, unless it ends in `# exits with N`.
- Indented blocks and other languages do not run here. `console` blocks need agents, whose tests run them.
- `setups/guides-waits.sh`, if it exists, runs before `guides/waits.md`. It can call `setups/common.sh`.
- `unlisted/` has pages with supported patterns that the manual does not show.

To see what a page's blocks print, run `python -m tests.system.pages PAGE`.
"""

import pytest

pytestmark = pytest.mark.external
