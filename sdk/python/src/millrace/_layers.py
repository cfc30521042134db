"""Text and compression on top of a Writer, which commit and discard as it does."""

import contextlib
import io
from typing import Any

from . import _unclosed
from ._writer import Writer


class Compressed(io.BufferedIOBase):
    """A compressor that closes its file, which those of the standard library do not."""

    def __init__(self, compressor: Any, writer: Writer) -> None:
        self._compressor, self._writer = compressor, writer
        self.path, self._has_wrapper = writer.path, False
        writer.wrapped()

    def wrapped(self) -> None:
        """Leave it to a wrapper to end the file if nobody closes it."""
        self._has_wrapper = True

    @property
    def closed(self) -> bool:
        return self._writer.closed

    @property
    def awaits_close(self) -> bool:
        """Whether a close would commit the file."""
        return self._writer.awaits_close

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
        if self.awaits_close and not self._has_wrapper:
            _unclosed.finish(self, self.path)


class Text(io.TextIOWrapper):
    """A text file over a Writer or a Compressed."""

    buffer: Any

    def __init__(self, buffer: Any, **options: Any) -> None:
        super().__init__(buffer, **options)
        buffer.wrapped()

    def discard(self) -> None:
        """Close the file, and drop what was written."""
        self.buffer.discard()

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is None:
            self.close()
        else:
            self.discard()

    def __del__(self) -> None:
        with contextlib.suppress(ValueError):  # it is detached, or was never made
            if self.buffer and self.buffer.awaits_close:
                _unclosed.finish(self, self.buffer.path)
