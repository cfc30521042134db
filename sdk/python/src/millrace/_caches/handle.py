"""One program's use of a private cache."""

import contextlib
import errno
import fcntl
import shutil
import socket
from collections.abc import Iterator, Mapping
from typing import IO

from .. import _address
from . import process
from .config import Config
from .directory import Directory, choose, safe_place


class Handle:
    """Reaches the cache that a program asked for, and starts it in the environment of that time."""

    def __init__(self, config: Config, named: str | None, environ: Mapping[str, str]) -> None:
        self.config, self.named, self.environ = config, named, dict(environ)
        self._directory = choose(config, named, environ)

    @property
    def directory(self) -> Directory:
        """The data directory. Another program may have moved it; see safe_place."""
        if not self._directory.path.exists():
            self._directory = choose(self.config, self.named, self.environ)
        return self._directory

    def dial(self) -> socket.socket:
        """Connect to the cache. ConnectionError: it does not run, or another one does."""
        directory = self.directory
        s = _address.dial(directory.socket)
        # In this order: if the cache is replaced in between, the connection is dead.
        running = directory.running()
        if running and running.serves(self.config):
            return s
        s.close()
        raise ConnectionRefusedError(f"no private cache of {self.config} runs in {directory.path}")

    def apply(self) -> None:
        """Make the cache run with the keys and settings of this program."""
        with self._exclusive():
            running = self._running()
            if not running:
                self._start(self.config)
            elif not running.satisfies(self.config) or self._can_upgrade(running):
                self._start(self.config.after(running, overriding=True))

    def revive(self) -> None:
        """Start the cache unless it runs."""
        with self._exclusive():
            if not self._running():
                self._restart()

    def begin_write(self) -> IO[bytes]:
        """Return a lock, during which the cache runs with this program's write options."""
        directory = self.directory
        # "starting" makes new writers wait for a restart, which would otherwise starve.
        with contextlib.suppress(FileNotFoundError), directory.locked("starting", fcntl.LOCK_SH):
            if self._can_write(directory.recorded()):
                return directory.lock("writing", fcntl.LOCK_SH)
        with self._exclusive():
            if not self._can_write(self._running()):
                self._restart()
            return self.directory.lock("writing", fcntl.LOCK_SH)

    def stop(self) -> None:
        """Stop the cache, if it runs."""
        if self.directory.path.exists():
            with self._exclusive() as directory:
                process.stop(directory)
                if directory.unflushed:
                    raise OSError(
                        errno.EIO,
                        "the private cache has stopped with changes that the under-store may not "
                        "have: keep its directory, open it again with write=back, and call flush()",
                        str(directory.path),
                    )

    @contextlib.contextmanager
    def _exclusive(self) -> Iterator[Directory]:
        while True:
            directory = self.directory
            directory.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            with directory.locked("starting", fcntl.LOCK_EX):
                # Another data set may have taken it meanwhile.
                self._directory = choose(self.config, self.named, self.environ)
                if self._directory == directory:
                    yield directory
                    return

    def _running(self) -> Config | None:
        running = None if self.directory.pid() is None else self.directory.running()
        if running and not running.serves(self.config):
            raise FileExistsError(
                errno.EEXIST,
                f"a private cache of {running} runs there, not one of {self.config}: stop it with "
                "its stop(), or choose another directory=",
                str(self.directory.path),
            )
        return running

    def _can_upgrade(self, running: Config) -> bool:
        """Tell whether an earlier release runs the cache, and no program may be writing there."""
        if self.directory.recorded():
            return False
        return not (running.writing and process.has_clients(self.directory))

    def _can_write(self, running: Config | None) -> bool:
        return bool(
            running and running.serves(self.config) and running.writing == self.config.writing
        )

    def _restart(self) -> None:
        last = self.directory.owner(self.environ)
        if last and last.serves(self.config):
            self._start(self.config.after(last, overriding=False))
        else:
            self._start(self.config)

    def _start(self, config: Config) -> None:
        now = config.in_environment(self.environ)  # files of AWS or Hadoop may have changed
        if not now.serves(config):
            raise OSError(
                f"the private cache of {config} cannot be started, since this program's "
                f"configuration leads to {now}: call millrace.local"
            )
        if self.named is None and (safe := safe_place(self.directory, now, self.environ)):
            process.stop(self.directory)
            if not (safe / "up.json").exists():  # a start that failed may have left its log
                shutil.rmtree(safe, ignore_errors=True)
            self._directory = Directory(self.directory.path.rename(safe))
        process.start(self.directory, now, self.environ)
