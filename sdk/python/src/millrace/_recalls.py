"""Descriptors that are kept, until the worker wants the space of their files back."""

import contextlib
import os
import threading
import time
import weakref
from typing import Protocol

from . import _fork
from ._connection import Connection, request
from ._errors import error_of
from ._pool import Pool

_PAUSE = 1.0
_ALL = ""
_OVERTAKEN = 2.0  # s, for which a recall counts for descriptors that were on their way


class Holder(Protocol):
    """Has a descriptor of a cached file, which has an ID."""

    id: str

    def forked(self) -> None:
        """Leave the descriptor: this is a child process."""


class Recalls:
    """Gives up descriptors that are recalled, on a thread that the first one starts.

    To give one up, /dev/null takes its number. Reads that are under way end as if nothing had
    happened, and later ones come back empty, by which the reader knows. So readers need no lock.
    """

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._held: dict[int, weakref.ref[Holder]] = {}
        self.lock = threading.RLock()  # again, if the collector closes a file in here
        self._starting = threading.Lock()
        self._watch: Connection | None = None
        self._recent: dict[str, float] = {}  # when files were recalled, by ID
        _fork.follow(self)

    def forked(self) -> None:
        """Leave all that was inherited. A new thread starts with the next descriptor."""
        self.lock = threading.RLock()  # a thread of the parent may have had them
        self._starting = threading.Lock()
        if self._watch is not None:
            self._watch.close()
            self._watch = None
        held, self._held = self._held, {}
        for ref in held.values():
            holder = ref()
            if holder is not None:
                holder.forked()

    def hold(self, descriptor: int, holder: Holder) -> None:
        """Watch over a holder's descriptor, until release."""
        with self.lock:
            self._held[descriptor] = weakref.ref(holder)
            if self._watch is not None:
                last = max(self._recent.get(holder.id, 0.0), self._recent.get(_ALL, 0.0))
                if time.monotonic() - last < _OVERTAKEN:
                    self._give_up({holder.id})
                return
        with self._starting:
            if self._watch is None:
                with contextlib.suppress(OSError):  # the next one tries again
                    self._watch = watch = self._subscribe()
                    threading.Thread(
                        target=self._run, args=(watch,), name="millrace-recalls", daemon=True
                    ).start()
                    self._give_up(None)  # it may have been recalled before anybody listened

    def holds(self, descriptor: int) -> bool:
        """Tell whether this is watched over, and was not given up."""
        return descriptor in self._held

    def release(self, descriptor: int) -> None:
        """Watch over it no more: from now on its number may mean another file."""
        with self.lock:
            self._held.pop(descriptor, None)

    def _subscribe(self) -> Connection:
        watch = self._pool.dial()
        try:
            answer = watch.call(request("watch"))  # the first one comes at once
            if "error" in answer:
                raise error_of(answer["error"], None)
            watch.wait_for_ever()
        except BaseException:
            watch.close()
            raise
        return watch

    def _run(self, watch: Connection) -> None:
        """Follow the gateway for as long as it is there or a descriptor is held."""
        while True:
            with contextlib.suppress(OSError):
                while True:
                    answer = watch.receive()
                    files = None if answer.get("all") else set(answer["files"])
                    self._note(files or {_ALL})
                    self._give_up(files)
            watch.close()
            while True:
                with self.lock:
                    if not self._held:
                        self._watch = None
                        return
                try:
                    self._watch = watch = self._subscribe()
                    break
                except OSError:
                    time.sleep(_PAUSE)
            self._give_up(None)  # they may have been recalled in between

    def _note(self, files: set[str]) -> None:
        """Remember for a moment what was recalled, for descriptors that it has overtaken."""
        now = time.monotonic()
        with self.lock:
            recent = {f: t for f, t in self._recent.items() if now - t < _OVERTAKEN}
            self._recent = recent | dict.fromkeys(files, now)

    def _give_up(self, files: set[str] | None) -> None:
        """Give up the descriptors of these files; None: of all."""
        with self.lock, contextlib.suppress(OSError):  # no descriptor is left for /dev/null
            null = os.open(os.devnull, os.O_RDONLY)
            try:
                for descriptor, ref in list(self._held.items()):
                    # As long as this name holds it, the collector does not close it.
                    holder = ref()
                    if holder is not None and (files is None or holder.id in files):
                        del self._held[descriptor]
                        os.dup2(null, descriptor, inheritable=False)
            finally:
                os.close(null)
