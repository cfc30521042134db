"""The data directory of a private cache. Beside the files of `millrace up`, it has:

private.json  "config": the Config of the last start; "run": which start that was
starting      locked exclusively to start or stop the cache
writing       locked, shared, by each change that is under way
"""

import contextlib
import fcntl
import hashlib
import json
import os
import socket
import struct
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, fields, replace
from itertools import pairwise
from pathlib import Path
from typing import IO, Any

from .. import _address
from .config import Config

_LINKS = "elsewhere"  # in the home of caches: links to those with a directory of their own


@dataclass(frozen=True)
class Directory:
    """A data directory, which need not exist."""

    path: Path

    def address(self, role: str, name: str) -> str:
        """Return where a role listened after the last start; "" if there was none."""
        return str(self._read("addresses.json").get(f"{role}-0", {}).get(name, ""))

    @property
    def socket(self) -> str:
        """The gateway's socket. It is elsewhere if its path would be too long."""
        return self.address("gateway", "unix") or str(self.path / "gateway.sock")

    @property
    def unflushed(self) -> bool:
        """Whether it may hold changes that the under-store does not have, as `up` has noted."""
        return (self.path / "unflushed").exists()

    def pid(self) -> int | None:
        """Return the process that listens on the socket; 0 for one in another container."""
        with contextlib.suppress(ConnectionError), _address.dial(self.socket) as s:
            peer = s.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
            return int(struct.unpack("3i", peer)[0])
        return None

    def record(self, config: Config) -> None:
        """Note how the running cache was started."""
        new = self.path / "private.json.new"
        new.touch(0o600)
        with new.open("w") as file:
            json.dump({"config": asdict(config), "run": self._run()}, file, indent=2)
            file.flush()
            os.fsync(file.fileno())
        new.replace(self.path / "private.json")

    def recorded(self) -> Config | None:
        """Return the record, if it is of the process that made the present socket."""
        record, run = self._read("private.json"), self._run()
        return _config(record) if run and record.get("run") == run else None

    def running(self) -> Config | None:
        """Return how the cache runs; None if it was stopped, or if that cannot be known.

        One that was killed leaves its socket and its record: only pid tells that it is gone.
        """
        if config := self.recorded():
            return config
        # An earlier release records nothing, so its process is asked.
        bound = self._read("up.json")
        try:
            flags = dict(pairwise(self._of_process("cmdline")))
            limits = {"memory": flags["--memory"], "idle_exit": flags["--idle-exit"]}
            if "--cache" in flags:
                limits["size"] = flags["--cache"].rpartition(":")[2]
            return Config.of(bound["uri"], bound.get("options", {}), limits, self.environ())
        except KeyError:
            return None

    def environ(self) -> dict[str, str]:
        """Return the environment of the running cache."""
        return dict(v.split("=", 1) for v in self._of_process("environ") if "=" in v)

    def owner(self, environ: Mapping[str, str]) -> Config | None:
        """Return the config of the last start; None if the directory is free."""
        if not (bound := self._read("up.json")):
            return None
        if config := self.running() or _config(self._read("private.json")):
            return config
        config = Config.of(bound["uri"], bound.get("options", {}), {}, environ)
        return (
            config
            if {"endpoint", "namenodes"} & config.options.keys()
            else replace(config, server=None)
        )

    def lock(self, name: str, how: int) -> IO[bytes]:
        """Return a file that holds a lock until it is closed."""
        file = (self.path / name).open("a+b", buffering=0)
        try:
            fcntl.flock(file, how)
        except BaseException:
            file.close()
            raise
        return file

    @contextlib.contextmanager
    def locked(self, name: str, how: int) -> Iterator[None]:
        """Hold a lock, which a child that is forked meanwhile does not keep."""
        with self.lock(name, how) as file:
            try:
                yield
            finally:
                fcntl.flock(file, fcntl.LOCK_UN)

    def publish(self, environ: Mapping[str, str]) -> None:
        """Let running_caches find this one, if the user has a home to write to."""
        home = _home(environ)
        if self.path.parent != home:
            link = home / _LINKS / hashlib.sha256(os.fsencode(self.path)).hexdigest()[:12]
            with contextlib.suppress(OSError):
                link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                link.symlink_to(self.path)

    def _of_process(self, name: str) -> list[str]:
        with contextlib.suppress(OSError):
            if pid := self.pid():
                return os.fsdecode(Path(f"/proc/{pid}/{name}").read_bytes()).split("\0")
        return []

    def _run(self) -> str | None:
        """Identify a start by its socket: process IDs repeat in containers."""
        with contextlib.suppress(OSError):
            made = os.stat(self.socket)
            return f"{made.st_ino}-{made.st_mtime_ns}"
        return None

    def _read(self, name: str) -> dict[str, Any]:
        try:
            return dict(json.loads((self.path / name).read_bytes()))
        except FileNotFoundError, NotADirectoryError, PermissionError, ValueError:
            return {}


def choose(wanted: Config, named: str | None, environ: Mapping[str, str]) -> Directory:
    """Return the directory of a cache. The answer is final only while "starting" is locked."""
    parent = _home(environ) if named is None else Path(named).expanduser()
    own = Directory(parent / wanted.name)
    safe = Directory(_data_home(environ) / wanted.name)
    if named is None and safe.owner(environ):
        return safe
    if own.owner(environ):
        return own
    if named is not None:
        owner = Directory(parent).owner(environ)
        return Directory(parent) if not owner or owner.has_source_of(wanted) else own
    # Earlier releases had other digests, and one each for readers and writers.
    earlier = []
    for path in parent.glob(wanted.name.rpartition("-")[0] + "-" + "?" * 12):
        owner = Directory(path).owner(environ)
        if owner and owner.serves(wanted):
            earlier.append((not (path / "private.json").exists(), bool(owner.writing), path))
    if earlier:
        return Directory(min(earlier)[2])
    return safe if wanted.keeps_files else own


def safe_place(directory: Directory, config: Config, environ: Mapping[str, str]) -> Path | None:
    """Return where a directory among the user's caches, which get deleted, must be renamed to
    before it keeps files. None if it stays, as it does on another file system."""
    if not config.keeps_files or directory.path.parent != _home(environ):
        return None
    home = _data_home(environ)
    home.mkdir(mode=0o700, parents=True, exist_ok=True)
    return home / config.name if home.stat().st_dev == directory.path.stat().st_dev else None


def running_caches(environ: Mapping[str, str]) -> dict[Directory, Config]:
    """Return the private caches of this user that run now."""
    home, found = _home(environ), {}
    with contextlib.suppress(PermissionError):
        for path in sorted([*home.glob("*"), *home.glob(f"{_LINKS}/*")]):
            directory = Directory(path.resolve())
            if directory.pid() is None or path.stat().st_uid != os.geteuid():
                continue
            if config := directory.running():
                found[directory] = config
    return found


def _home(
    environ: Mapping[str, str], variable: str = "XDG_CACHE_HOME", default: str = ".cache"
) -> Path:
    home = environ.get(variable) or f"{environ.get('HOME') or '~'}/{default}"
    return Path(os.path.expanduser(home)).absolute() / "millrace"


def _data_home(environ: Mapping[str, str]) -> Path:
    return _home(environ, "XDG_DATA_HOME", ".local/share")


def _config(record: dict[str, Any]) -> Config | None:
    return Config(*(record["config"][f.name] for f in fields(Config))) if record else None
