"""Codecs for classes without declared fields: the user's own, the standard library's, NumPy's and pandas'.

A codec converts an instance to something that can be stored as a step's or task's result, and back.
"""

from __future__ import annotations

import builtins
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from importlib import import_module
from pathlib import PosixPath, PurePosixPath, PureWindowsPath
from types import SimpleNamespace
from typing import Any, Final, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from tessera.core.documents.plain_json import plain_json

T = TypeVar("T")
_FACTORIES: Final = ("list", "dict", "set", "int", "float", "str")


class Codec(NamedTuple):
    """`encode` returns a readable value, followed by any details. `decode` takes these as its arguments."""

    encode: Callable[[Any], tuple[Any, ...]]
    decode: Callable[..., Any]


registered: dict[type, Codec] = {}


def register_codec(cls: type[T], encode: Callable[[T], Any], decode: Callable[[Any], T]) -> None:
    """Let steps and tasks return instances of a class that Tessera cannot store by itself.

    Call this at module level, before declaring the tasks, so that every process has the codec.

    Args:
        cls: The class. The codec also applies to subclasses that have none of their own.
        encode: Converts an instance to any value that can be stored, such as a dict or bytes.
        decode: Converts that value back to an instance.

    Raises:
        TypeError: `cls` is not a class, or is `object` or a JSON type.

    Example:
        register_codec(Fraction, str, Fraction)
    """
    if not isinstance(cls, type) or cls in (object, str, int, float, bool, list, dict, type(None)):
        raise TypeError(f"register_codec takes a class other than object and the JSON types, not {cls!r}")
    registered[cls] = Codec(lambda value: (encode(value),), decode)


def registered_base(kind: type) -> type | None:
    """Return the closest base class, or the class itself, for which the user has registered a codec."""
    return next((base for base in kind.__mro__ if base in registered), None)


def built_in_name(kind: type) -> str | None:
    """Return a class's key in `BUILT_IN`, or None if it has no built-in codec."""
    package = kind.__module__.partition(".")[0]
    is_scalar = package == "numpy" and issubclass(kind, import_module("numpy").generic)
    name = "numpy.generic" if is_scalar else f"{package}.{kind.__name__}"
    return name if name in BUILT_IN else None


def has_codec(kind: type) -> bool:
    """Return True if a class has a registered or built-in codec."""
    return bool(registered_base(kind) or built_in_name(kind))


def _as_text(kind: type) -> Codec:
    return Codec(lambda value: (plain_json(value),), lambda text: msgspec.convert(text, kind))


def _with_zone(kind: type[datetime | time]) -> Codec:
    def encode(value: Any) -> tuple[Any, ...]:
        zone = value.tzinfo
        names = value.tzinfo.__reduce__()[1][1:] if isinstance(zone, timezone) else ()
        text = value.isoformat()
        text = text[:-6] + "Z" if text.endswith("+00:00") else text
        return text, value.fold, getattr(zone, "key", None), *names

    def decode(text: str, fold: int, key: str | None, name: str | None = None) -> Any:
        value: Any = kind.fromisoformat(text)
        zone = ZoneInfo(key) if key else timezone(value.utcoffset(), name) if name else value.tzinfo
        return value.replace(tzinfo=zone, fold=fold)

    return Codec(encode, decode)


def _decode_defaultdict(items: dict[Any, Any], factory: str | None) -> dict[Any, Any]:
    return defaultdict(getattr(builtins, factory), items) if factory in _FACTORIES else items


def _encode_array(value: Any) -> tuple[Any, ...]:
    if value.dtype.char in "VgGT":
        raise ValueError(f"the dtype {value.dtype} is not supported")
    items = value.ravel() if value.dtype.kind == "O" else value
    return items.tolist(), value.dtype.str, *value.shape


def _decode_array(items: Any, dtype: str, *shape: int) -> Any:
    numpy = import_module("numpy")
    return (numpy.fromiter if dtype == "|O" else numpy.array)(items, dtype).reshape(shape)


def _pandas(name: str) -> Any:
    return getattr(import_module("pandas"), name)


def _dtype(column: Any) -> Any:
    """Describe the type of a pandas column or index."""
    dtype = column.dtype
    return [_encode_index(dtype.categories), dtype.ordered] if dtype.name == "category" else str(dtype)


def _column(kind: str, items: list[Any], dtype: Any, **options: Any) -> Any:
    dtype = dtype if isinstance(dtype, str) else _pandas("CategoricalDtype")(_index(*dtype[0]), dtype[1])
    return _pandas(kind)(items, dtype=dtype, **options)


def _encode_index(index: Any) -> list[Any]:
    if isinstance(index, _pandas("MultiIndex")):
        return [[_encode_index(index.get_level_values(level)) for level in range(index.nlevels)]]
    is_range = isinstance(index, _pandas("RangeIndex"))
    items = range(index.start, index.stop, index.step) if is_range else index.tolist()
    return [items, _dtype(index), index.name, getattr(index, "freqstr", None)]


def _index(items: Any, dtype: Any = None, name: Any = None, frequency: str | None = None) -> Any:
    if dtype is None:
        return _pandas("MultiIndex").from_arrays([_index(*level) for level in items])
    index = _column("Index", items, dtype, name=name, tupleize_cols=False)
    return type(index)(index, freq=frequency) if frequency else index


def _encode_frame(frame: Any) -> tuple[Any, ...]:
    columns = [column for _, column in frame.items()]
    shown = [{"name": column.name, "values": column.tolist()} for column in columns]
    return shown, list(map(_dtype, columns)), *map(_encode_index, frame.axes), frame.attrs


def _decode_frame(shown: Any, dtypes: Any, rows: Any, names: Any, attrs: Any) -> Any:
    columns = (
        _column("Series", column["values"], dtype) for column, dtype in zip(shown, dtypes, strict=True)
    )
    frame = _pandas("DataFrame")(dict(enumerate(columns)), index=range(len(index := _index(*rows))))
    frame.index = index
    frame.columns = _index(*names)
    frame.attrs = attrs
    return frame


def _decode_timestamp(text: str, unit: str, zone: str | None) -> Any:
    value = _pandas("Timestamp")(text).as_unit(unit)
    return value.tz_convert(zone) if zone else value


_STANDARD: Final[dict[type, Codec]] = {
    **{kind: _as_text(kind) for kind in (bytes, bytearray, date, timedelta, Decimal, UUID)},
    **{kind: _with_zone(kind) for kind in (datetime, time)},
    **{kind: Codec(lambda path: (str(path),), kind) for kind in (PosixPath, PurePosixPath, PureWindowsPath)},
    **{kind: Codec(lambda items: (dict(items),), kind) for kind in (OrderedDict, Counter)},
    tuple: Codec(lambda items: (list(items),), tuple),
    deque: Codec(lambda items: (list(items), items.maxlen), deque),
    defaultdict: Codec(
        lambda items: (dict(items), getattr(items.default_factory, "__name__", None)), _decode_defaultdict
    ),
    range: Codec(lambda span: ([span.start, span.stop, span.step],), lambda parts: range(*parts)),
    SimpleNamespace: Codec(lambda value: (vars(value),), lambda members: SimpleNamespace(**members)),
    msgspec.UnsetType: Codec(lambda _: (None,), lambda _: msgspec.UNSET),
    # The next three are for what JSON lacks: complex numbers, NaN, infinity and thousands of digits.
    complex: Codec(lambda number: (repr(number),), complex),
    float: Codec(lambda number: (repr(number),), float),
    int: Codec(lambda number: (hex(number),), lambda text: int(text, 16)),
}
BUILT_IN: Final = {
    **{f"{kind.__module__.partition('.')[0]}.{kind.__name__}": codec for kind, codec in _STANDARD.items()},
    "numpy.ndarray": Codec(_encode_array, _decode_array),
    "numpy.generic": Codec(_encode_array, lambda *parts: _decode_array(*parts)[()]),
    "pandas.DataFrame": Codec(_encode_frame, _decode_frame),
    "pandas.Series": Codec(
        lambda series: (series.tolist(), _dtype(series), _encode_index(series.index), series.name),
        lambda items, dtype, index, name: _column("Series", items, dtype, index=_index(*index), name=name),
    ),
    "pandas.Timestamp": Codec(
        lambda value: (value.isoformat(), value.unit, getattr(value.tz, "key", None)), _decode_timestamp
    ),
    "pandas.Timedelta": Codec(lambda value: (value.asm8,), lambda value: _pandas("Timedelta")(value)),
    "pandas.NaTType": Codec(lambda _: (None,), lambda _: _pandas("NaT")),
    "pandas.NAType": Codec(lambda _: (None,), lambda _: _pandas("NA")),
}
