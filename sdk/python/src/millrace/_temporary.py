"""Local copies of what cannot be read in place."""

import contextlib
import errno
import shutil
import tempfile
from typing import IO

from ._client import COPY_STEP


def temporary_copy(source: IO[bytes], path: str) -> IO[bytes]:
    """Copy a whole file to an unnamed one in TMPDIR. path is its name in errors."""
    try:
        with contextlib.ExitStack() as on_error:
            copy = on_error.enter_context(tempfile.TemporaryFile())
            source.seek(0)
            shutil.copyfileobj(source, copy, COPY_STEP)
            copy.seek(0)
            on_error.pop_all()
            return copy
    except OSError as e:
        if e.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        message = f"no space for a copy in {tempfile.gettempdir()}; set TMPDIR to a larger disk"
        raise OSError(e.errno, message, path) from e
