"""Text and compression on top of a Writer, which commit and discard as it does."""

import contextlib
import io
from typing import Any

from ._writer import Writer


class Compressed(io.BufferedIOBase):
    """A compressor that closes its file, which those of the standard library do not."""

    def __init__(self, compressor: Any, writer: Writer) -> None:
        self._compressor, self._writer = compressor, writer

    @property
    def closed(self) -> bool:
        return self._writer.closed

    def writable(self) -> bool:
        return True

    def write(self, data: Any, /) -> int:
        self._compressor.write(data)
        return memoryview(data).nbytes

    def close(self) -> None:
        if self.closed:
            return
        with self._writer:
            self._compressor.close()

    def discard(self) -> None:
        """Close the file, and drop what was written."""
        self._writer.discard()
        with contextlib.suppress(ValueError):  # its last bytes go nowhere
            self._compressor.close()

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is None:
            self.close()
        else:
            self.discard()

    def __del__(self) -> None:
        """Commit nothing."""


class Text(io.TextIOWrapper):
    """A text file over a Writer or a Compressed."""

    buffer: Any

    def discard(self) -> None:
        """Close the file, and drop what was written."""
        self.buffer.discard()

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is None:
            self.close()
        else:
            self.discard()

    def __del__(self) -> None:
        """Commit nothing."""
