"""Encodes and decodes dataclasses under explicit field names, because a name on the wire or on disk is data.

A Codec gets a table that declares each class with one word for each field:

    term                 the field `term` is written as "term"
    term=era             the field `era` is written as "term": the field was renamed in the code, and no byte has changed
    term|chapter         as the first line; "chapter" was its name in the first release, and is still read
    term?                left out while it has its default, so that the data of those who do not use the field stays as it was

A class whose fields differ from its declaration is refused when a Codec is built, which is at import. In place of a
declaration, the table may have a Shape that converts the whole class.
"""

import dataclasses
import types
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Generic, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec

T = TypeVar("T")


class Name(NamedTuple):
    """`written`: the name of the attribute `field` in the data. `first`: its name in the first release, or ''."""

    field: str
    written: str
    first: str
    optional: bool = False


class Shape(NamedTuple):
    """How a type differs from what msgspec would make of it.

    - `decoded`: the type that msgspec decodes.
    - `read`: turns a value of `decoded` into the real value.
    - `write`: turns the real value into one that msgspec encodes.
    """

    decoded: Any
    read: Callable[[Any], Any]
    write: Callable[[Any], Any]


Names = Mapping[type, str | Shape]


def _parse_declaration(kind: type, declaration: str) -> tuple[Name, ...]:
    """Return the declared names of a dataclass. Raises TypeError unless each of its fields has exactly one."""
    found = tuple(map(_parse_field_name, declaration.split()))
    fields = [each.name for each in dataclasses.fields(kind)]
    if sorted(each.field for each in found) != sorted(fields):
        differing = sorted({each.field for each in found}.symmetric_difference(fields))
        raise TypeError(f"{kind.__name__} differs from its names in the data by {differing}: see corolistener/wire/codec.py")
    return found


def _parse_field_name(word: str) -> Name:
    names, _, field = word.removesuffix("?").partition("=")
    written, _, first = names.partition("|")
    return Name(field or written, written, first, word.endswith("?"))


class Codec(Generic[T]):
    """Converts between values of one type and bytes. `language` is `msgspec.json` or `msgspec.msgpack`."""

    def __init__(self, kind: type[T], language: types.ModuleType, names: Names) -> None:
        self._shape = _build_shape(kind, names) or _identity_shape(kind)
        self._decoder = language.Decoder(self._shape.decoded)
        self._encoder = language.Encoder()

    def to_encodable(self, value: T) -> Any:
        """Return what msgspec encodes with the declared names."""
        return self._shape.write(value)

    def encode(self, value: T) -> bytes:
        """Return the bytes of a value. Raises the errors of msgspec."""
        data: bytes = self._encoder.encode(self.to_encodable(value))
        return data

    def decode(self, data: bytes | str | msgspec.Raw) -> T:
        """Return the value. Unknown fields are ignored, and missing fields get their default. Raises ValueError."""
        value: T = self._shape.read(self._decoder.decode(data))
        return value


def _identity_shape(kind: Any) -> Shape:
    return Shape(kind, lambda value: value, lambda value: value)


def _build_shape(kind: Any, declared: Names) -> Shape | None:
    """Return the shape of a type. Return None if all names in this type equal their identifiers. msgspec then converts it
    alone, many times faster."""
    if isinstance(kind, type) and dataclasses.is_dataclass(kind):
        return _dataclass_shape(kind, declared)
    origin = get_origin(kind)
    inner = get_args(kind)
    found = [_build_shape(each, declared) for each in inner]
    if not any(found):
        return None
    shapes = [shape or _identity_shape(each) for each, shape in zip(inner, found, strict=True)]
    if origin in (Union, types.UnionType) and inner[1:] == (types.NoneType,):
        decoded, read, write = shapes[0]
        return Shape(
            decoded | None,
            lambda value: None if value is None else read(value),
            lambda value: None if value is None else write(value),
        )
    if origin is not tuple:
        raise TypeError(f"{kind}: fields with another name can only be inside of a tuple or of `X | None`")
    return _tuple_shape(shapes)


def _tuple_shape(shapes: list[Shape]) -> Shape:
    decoded = types.GenericAlias(tuple, tuple(each.decoded for each in shapes))
    if shapes[-1].decoded is ...:
        _, read, write = shapes[0]
        return Shape(decoded, lambda items: tuple(map(read, items)), lambda items: [write(one) for one in items])
    return Shape(
        decoded,
        lambda items: tuple(each.read(one) for each, one in zip(shapes, items, strict=True)),
        lambda items: [each.write(one) for each, one in zip(shapes, items, strict=True)],
    )


def _dataclass_shape(kind: type, declared: Names) -> Shape | None:
    declaration = declared.get(kind, "")
    if isinstance(declaration, Shape):
        return declaration
    names = _parse_declaration(kind, declaration)
    hints = get_type_hints(kind)
    inner = {name.field: shape for name in names if (shape := _build_shape(hints[name.field], declared)) is not None}
    if all(name.written == name.field and not name.first and not name.optional for name in names):
        if not inner:
            return None
        if all(each.default_factory is dataclasses.MISSING for each in dataclasses.fields(kind)):
            return _container_shape(kind, names, hints, inner)
    return _renaming_shape(kind, names, hints, inner)


def _renaming_shape(kind: type, names: tuple[Name, ...], hints: dict[str, Any], inner: dict[str, Shape]) -> Shape:
    # The name of today comes last, so that it wins.
    keys = [(name.first, name.field) for name in names if name.first] + [(name.written, name.field) for name in names]
    slots = [(key, inner[field].decoded if field in inner else hints[field], msgspec.UNSET) for key, field in keys]
    write = partial(_write_renamed_fields, names, inner, {each.name: each.default for each in dataclasses.fields(kind)})
    return Shape(msgspec.defstruct(kind.__name__, slots), partial(_read_renamed_fields, kind, keys, inner), write)


def _container_shape(kind: type, names: tuple[Name, ...], hints: dict[str, Any], inner: dict[str, Shape]) -> Shape:
    """Return the shape of a class that only contains other shapes. A ledger has thousands of such rows, so this is fast."""
    fields = dataclasses.fields(kind)
    shaped = [(place, inner[each.name].read) for place, each in enumerate(fields) if each.name in inner]
    slots: list[Any] = []
    for each in fields:
        decoded = inner[each.name].decoded if each.name in inner else hints[each.name]
        if each.default is dataclasses.MISSING:
            slots.append((each.name, decoded))
        else:
            slots.append((each.name, decoded, msgspec.UNSET if each.name in inner else each.default))
    order = [name.field for name in names]

    def read(struct: msgspec.Struct) -> Any:
        values = list(msgspec.structs.astuple(struct))
        for place, convert in shaped:
            values[place] = fields[place].default if values[place] is msgspec.UNSET else convert(values[place])
        return kind(*values)

    def write(value: Any) -> dict[str, Any]:
        data = {field: getattr(value, field) for field in order}
        for field, shape in inner.items():
            data[field] = shape.write(data[field])
        return data

    return Shape(msgspec.defstruct(kind.__name__, slots), read, write)


def _read_renamed_fields(kind: type, keys: list[tuple[str, str]], inner: dict[str, Shape], struct: msgspec.Struct) -> Any:
    found = zip(keys, msgspec.structs.astuple(struct), strict=True)
    values = {field: value for (_, field), value in found if value is not msgspec.UNSET}
    for field in inner.keys() & values.keys():
        values[field] = inner[field].read(values[field])
    try:
        return kind(**values)
    except TypeError as error:  # a field without a default is missing
        raise ValueError(str(error)) from None


def _write_renamed_fields(
    names: tuple[Name, ...], inner: dict[str, Shape], defaults: dict[str, Any], value: Any
) -> dict[str, Any]:
    data = {}
    for field, written, _, optional in names:
        each = getattr(value, field)
        if optional and each == defaults[field]:
            continue
        data[written] = inner[field].write(each) if field in inner else each
    return data
