"""Format durations for people."""

from typing import Final

UNITS: Final = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))


def format_duration(seconds: float, units: int = len(UNITS)) -> str:
    """Format whole seconds, such as `1 h 30 min`, rounded down to the `units` largest adjacent units."""
    left = max(0, int(seconds))
    parts = []
    for unit, size in [(unit, size) for unit, size in UNITS if size <= left][:units]:
        number, left = divmod(left, size)
        if number:
            parts.append(f"{number} {unit}")
    return " ".join(parts) or "0 s"
