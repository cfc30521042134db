"""The paths of the shards that a directory or a brace pattern stands for."""

import re
from collections.abc import Iterator
from itertools import islice

from .._client import Client

_MAX_PATHS = 1_000_000
_SHARD = re.compile(r"(.*)\.(tar|tar\.gz|tar\.bz2|tar\.xz|tgz|tbz2|txz)", re.I | re.S)
_RANGE = re.compile(r"(\d+|[a-zA-Z])\.\.(\d+|[a-zA-Z])(?:\.\.([1-9]\d*))?")


def find(client: Client, source: str) -> list[str]:
    """Return the shards of a directory, a file, or brace patterns that are joined by ``::``."""
    parts = [part.removeprefix("millrace://") for part in source.split("::")]
    paths = list(islice((path for part in parts for path in expand(part)), _MAX_PATHS + 1))
    if len(paths) > _MAX_PATHS:
        raise ValueError(f"{source}: more than {_MAX_PATHS:,} shards; pass a list of paths")
    literal = source.removeprefix("millrace://")
    if paths == [literal] or _exists(client, literal):
        return _at(client, literal)
    return [s for p in paths for s in ([p] if _SHARD.fullmatch(p) else _at(client, p))]


def _exists(client: Client, pattern: str) -> bool:
    try:
        return client.exists(pattern)
    except OSError, ValueError:  # as a path, a pattern may be too long or outside the grants
        return False


def _at(client: Client, path: str) -> list[str]:
    """Return a file, or a directory's shards without compressed copies and macOS's ._ files."""
    if client.stat(path).is_file():
        return [path]
    files = dict.fromkeys(e.path for e in client.find(path) if not e.name.startswith("._"))
    shards = filter(None, map(_SHARD.fullmatch, files))
    return [m[0] for m in shards if m[2] == "tar" or f"{m[1]}.tar" not in files]


def expand(pattern: str) -> Iterator[str]:
    """Expand ``{a,b}`` and ``{00..19}`` as a shell does."""
    depth = 0
    marks: list[int] = []  # the offsets of an outermost brace and of its commas
    for i, character in enumerate(pattern):
        depth += character == "{"
        if depth == 1 and character in "{,}":
            marks.append(i)
        if character == "}" and depth:
            depth -= 1
            if not depth:
                items = [pattern[a + 1 : b] for a, b in zip(marks, marks[1:], strict=False)]
                head, tail = pattern[: marks[0]], pattern[i + 1 :]
                return (head + item + end for item in _alternatives(items) for end in expand(tail))
    return iter([pattern])


def _alternatives(items: list[str]) -> Iterator[str]:
    """Expand what stands between two braces, split at its commas."""
    if len(items) > 1:
        return (text for item in items for text in expand(item))
    match = _RANGE.fullmatch(items[0])
    if not match or match[1].isalpha() != match[2].isalpha():
        return (f"{{{text}}}" for text in expand(items[0]))
    ends, letters, step = match.group(1, 2), match[1].isalpha(), int(match[3] or 1)
    first, last = (ord(end) if letters else int(end) for end in ends)
    values = range(first, last + 1, step) if first <= last else range(first, last - 1, -step)
    padded = any(end.startswith("0") and end != "0" for end in ends)
    width = max(map(len, ends)) if padded else 0
    return (chr(n) if letters else str(n).zfill(width) for n in values)
