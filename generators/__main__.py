"""Update the generated files: `python -m generators [GENERATOR ...]`."""

import sys
from concurrent.futures import ProcessPoolExecutor

from generators import GENERATORS, stale_files
from generators.writing import ROOT


def main() -> None:
    """Run each generator in a new process, so that it imports what the earlier ones wrote."""
    with ProcessPoolExecutor(max_workers=1, max_tasks_per_child=1) as processes:
        for generator in sys.argv[1:] or GENERATORS:
            for path, text in processes.submit(stale_files, generator).result().items():
                path.write_text(text, encoding="utf-8")
                sys.stdout.write(f"Updated {path.relative_to(ROOT)}\n")


if __name__ == "__main__":
    main()
