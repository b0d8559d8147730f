"""`TypedDict`, `Annotated` and `NotRequired` for the answers, and a function that lists the keys of such a type.

The client reads these types at run time, but importing `typing` takes longer than a request to the daemon. So only type
checkers get the names from `typing`. At run time, they are stand-ins that record their arguments.
"""

__all__ = ["Annotated", "Key", "NotRequired", "TypedDict", "keys_of"]

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Annotated, Any, NotRequired, TypedDict
else:

    class Annotated:
        __class_getitem__ = classmethod(type(list[int]))

    class NotRequired:
        __class_getitem__ = classmethod(type(list[int]))

    class TypedDict:
        def __new__(cls, *args, **keys):
            if cls is TypedDict:  # TypedDict("Name", {...}), for a key that is a keyword of Python
                return type(args[0], (cls,), {"__annotations__": args[1]})
            return dict(*args, **keys)


class Key:
    """A key of an answer.

    - `kind`: the type of its value, without None. `nullable` is True if the value may be None.
    - `nested`: the TypedDict that the value is, or is a list of. None for other values.
    - `meaning`: the text for the manual page, or "".
    - `codes`: the dotted name of the table that explains its values, or "".
    """

    def __init__(self, hint: "Any") -> None:
        self.required = getattr(hint, "__origin__", None) is not NotRequired
        hint = hint if self.required else hint.__args__[0]
        hint, *texts = hint.__args__ if getattr(hint, "__origin__", None) is Annotated else (hint,)
        self.meaning, self.codes = (*texts, "", "")[:2]
        self.nullable = isinstance(hint, type(int | None))
        self.kind: Any = hint.__args__[0] if self.nullable else hint
        inner = self.kind.__args__[0] if getattr(self.kind, "__origin__", None) is list else self.kind
        self.nested: type | None = inner if TypedDict in getattr(inner, "__mro__", ()) else None


_KEYS: dict[type, dict[str, Key]] = {}


def keys_of(kind: type) -> dict[str, Key]:
    """Return the keys of a TypedDict by name, inherited keys first."""
    if kind not in _KEYS:
        hints = (getattr(each, "__annotations__", {}) for each in reversed(kind.__mro__))
        _KEYS[kind] = {name: Key(hint) for each in hints for name, hint in each.items()}
    return _KEYS[kind]
