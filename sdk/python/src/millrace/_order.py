"""In which order an epoch goes over its samples; no torch is needed for this."""

import base64
import operator
import random
import warnings
import zlib
from collections.abc import Sequence
from typing import Any


def shuffled(n: int, *key: object) -> list[int]:
    """Return the numbers below n in an order that is the same wherever the key is."""
    order = list(range(n))
    random.Random(repr(key)).shuffle(order)
    return order


def plain(number: int) -> int:
    """Convert an integer of numpy or torch, whose repr would give another order than an int's.

    Release 50e7e1a did not, so the seed and the epoch of a loaded state keep their types.
    """
    return operator.index(number) if hasattr(number, "__index__") else number


def positive(name: str, number: int) -> int:
    """Return an argument as an int, if it is at least 1."""
    if number < 1:
        raise ValueError(f"{name} is {number}: want 1 or more")
    return operator.index(number)


def share_size(n: int, shares: int, drop_last: bool) -> int:
    """Divide n, rounding down with drop_last and up without it."""
    return n // shares if drop_last else -(-n // shares)


def share(order: Sequence[int], rank: int, world: int, drop_last: bool, skip: int = 0) -> list[int]:
    """Return a rank's share of what follows the first skip items. All shares have one size.

    With drop_last the remainder is left out; otherwise the first items are repeated at the end.
    """
    size = share_size(len(order) - skip, world, drop_last)
    return [order[i % len(order)] for i in range(skip + rank, skip + size * world, world)]


def spread(order: Sequence[int], missing: Sequence[bool]) -> list[int]:
    """Put those that are missing, as said for each place in order, at even distances."""
    absent = [i for i, m in zip(order, missing, strict=True) if m]
    present = [i for i, m in zip(order, missing, strict=True) if not m]
    out: list[int] = []
    taken = 0
    for place in range(len(order)):
        if (place + 1) * len(absent) // len(order) > taken:
            out.append(absent[taken])
            taken += 1
        else:
            out.append(present[place - taken])
    return out


def pack(flags: Sequence[bool]) -> str:
    """Make a short text of flags, for a state that is saved as JSON or by torch."""
    return base64.b64encode(zlib.compress(bytes(flags))).decode()


def unpack(text: str) -> list[bool]:
    """Return the flags of such a text."""
    return [bool(b) for b in zlib.decompress(base64.b64decode(text))]


def checked(state: dict[str, Any], **expected: Any) -> dict[str, Any]:
    """Return a state if it is of the same data and settings, which must be as expected."""
    for key, value in expected.items():
        if state.get(key) != value:
            raise ValueError(
                f"the state was saved with {key} {state.get(key)!r}, and here it is {value!r}: its "
                "place in the epoch means nothing here"
            )
    return state


def check_own(state: dict[str, Any], rank: int, world: int) -> None:
    """Refuse another rank's state, in an epoch where it says nothing about the other ranks."""
    if state["world"] > 1 and (state["rank"], state["world"]) != (rank, world):
        raise ValueError(
            f"the state has only the position of rank {state['rank']} of {state['world']}, and "
            f"this is rank {rank} of {world}: load each rank's own state, or call "
            f"set_epoch({state['epoch']}) instead to repeat the epoch"
        )


def warn_if_repeated(epoch: int, passes: int) -> None:
    """Warn of a loop that always stops early, but not of a peek before a whole pass."""
    if passes == 3:
        warnings.warn(
            f"epoch {epoch} begins for the third time in the same order, because no pass reached "
            "its end; call set_epoch before each pass",
            RuntimeWarning,
            stacklevel=3,
        )
