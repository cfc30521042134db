"""Names of files: bytes in the namespace, str in Python, JSON on the wire."""

import base64
import os
from typing import Any

type Path = str | bytes | os.PathLike[str] | os.PathLike[bytes]


def text(path: Path) -> str:
    """Return a path as str. Bytes that are no UTF-8 become surrogates, as in os.fsdecode."""
    name = os.fspath(path)
    return name if isinstance(name, str) else name.decode("utf-8", "surrogateescape")


def to_wire(value: Any) -> Any:
    """Return what a request has, with names that are no UTF-8 in base64."""
    if isinstance(value, dict):
        return {k: to_wire(v) for k, v in value.items()}
    if isinstance(value, (list, tuple)):
        return [to_wire(v) for v in value]
    if isinstance(value, str) and not value.isascii():
        raw = value.encode("utf-8", "surrogateescape")
        try:
            raw.decode()
        except UnicodeDecodeError:
            return {"b64": base64.b64encode(raw).decode()}
    return value


def from_wire(name: Any) -> str:
    """Return the name that a JSON value stands for."""
    if isinstance(name, str):
        return name
    return base64.b64decode(name["b64"]).decode("utf-8", "surrogateescape")
