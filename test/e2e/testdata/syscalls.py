"""What not every build of Python has in os."""

import ctypes

libc = ctypes.CDLL(None, use_errno=True)


def copy_file_range(source: int, target: int, length: int, at: int | None = None) -> int:
    """Copy at one offset of both files, or else at their positions."""
    read, written = (None if at is None else ctypes.byref(ctypes.c_long(at)) for _ in range(2))
    copied: int = libc.copy_file_range(source, read, target, written, ctypes.c_size_t(length), 0)
    if copied < 0:
        raise OSError(ctypes.get_errno(), "copy_file_range")
    return copied
