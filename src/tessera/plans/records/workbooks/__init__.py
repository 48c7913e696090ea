"""Read and write .xlsx workbooks as rows of text. Start at `reading.py` or `writing.py`.

openpyxl is slow to import, so it is imported on first use.
"""

from typing import Final

SUFFIXES: Final = (".xlsx", ".xlsm")


def is_workbook(name: str, worksheet: str | None = None) -> bool:
    """Return True if a file is named like a workbook. Raise `ValueError` if not, despite a `worksheet`."""
    if worksheet is not None and not name.lower().endswith(SUFFIXES):
        raise ValueError("--worksheet needs an .xlsx file")
    return name.lower().endswith(SUFFIXES)
