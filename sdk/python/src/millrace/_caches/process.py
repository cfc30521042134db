"""Starting and stopping the program of a private cache. The caller has locked "starting"."""

import contextlib
import errno
import fcntl
import math
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping

from .. import _program
from .config import Config
from .directory import Directory

DEFAULT_MEMORY, DEFAULT_IDLE_EXIT = "0", "15m"
# In seconds.
_WRITERS_TIMEOUT = 30.0
_EXIT_TIMEOUT = 30.0
_METRICS_TIMEOUT = 5.0
_DISCONNECT_TIMEOUT = 1.0
_POLL = 0.02


def start(directory: Directory, config: Config, environ: Mapping[str, str]) -> None:
    """Start the cache. One that runs is replaced, unless the new settings do not work."""
    _wait(lambda: _settled(directory) or not directory.unflushed, math.inf)
    _wait(lambda: _settled(directory), _EXIT_TIMEOUT)
    # `up` checks its flags and lists the under-store before it locks the directory.
    failure = _up(directory, config, environ)
    if failure and "lock data directory" in failure:
        last, last_environ = directory.running(), directory.environ()
        stop(directory)
        failure = _up(directory, config, environ)
        if failure and last and last_environ and not _up(directory, last, last_environ):
            directory.record(last)
    if failure:
        raise OSError(
            f"no private cache of {config.uri} could be started in {directory.path}: {failure}"
        )
    directory.record(config)
    directory.publish(environ)


def stop(directory: Directory) -> None:
    """Stop the cache as soon as nothing is being written, and wait until it has exited."""
    _wait(lambda: _settled(directory) or not directory.unflushed, math.inf)
    if directory.pid() is None:
        return
    if not _wait(
        lambda: _unlocked(directory, "writing") and not _open_writes(directory), _WRITERS_TIMEOUT
    ):
        raise OSError(
            errno.EBUSY,
            "the private cache cannot be stopped, or restarted with new keys or settings, while "
            "files are open for writing: close them, or choose another directory=",
            str(directory.path),
        )
    if (pid := directory.pid()) is None:
        return
    if pid == 0 or not directory.running():
        why = "the cache was started by hand or in another container: stop it there"
        raise OSError(errno.EBUSY, why, str(directory.path))
    for how in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, how)
        # Uploads take their time, and the program gives up by itself if they fail.
        _wait(lambda: not directory.unflushed or _unlocked(directory, "lock"), math.inf)
        if _wait(lambda: _unlocked(directory, "lock"), _EXIT_TIMEOUT):
            return
    raise TimeoutError(errno.ETIMEDOUT, f"process {pid} does not exit", str(directory.path))


def _up(directory: Directory, config: Config, environ: Mapping[str, str]) -> str | None:
    """Run `millrace up --background`, and return why it failed, if it did."""
    path, limits = directory.path, config.limits
    command = [_program.find(), "up", config.uri, "--background", "--random-ports"]
    command += ["--data-dir", str(path), "--memory", limits.get("memory", DEFAULT_MEMORY)]
    command += ["--idle-exit", limits.get("idle_exit", DEFAULT_IDLE_EXIT)]
    if "size" in limits:
        command += ["--cache", f"{path / 'cache'}:{limits['size']}"]
    # Without any option, those of the last start would apply.
    for key, value in ({"write": ""} | config.options | config.writing).items():
        command += ["--ufs-opt", f"{key}={value}"]
    # Settings of a cluster are not for this one.
    env = {k: v for k, v in environ.items() if not k.startswith("MILLRACE_")}
    # Nor are its certificates. An empty variable would count as none.
    env["MILLRACE_SECURITY_DIR"] = str(path / "security")
    env["MILLRACE_SECURITY_MODE"] = "auto"
    env["MILLRACE_SECURITY_PRIVATE"] = "true"  # its ports are closed to other users
    with subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        env=env,
        start_new_session=True,  # a terminal's Ctrl-C would make the signal below the second one
    ) as starter:
        try:
            said = starter.communicate()[1].decode(errors="replace").strip()
        except BaseException:
            starter.terminate()  # it passes that on to the cache, and waits for it
            starter.communicate()
            raise
    return (said or f"exit status {starter.returncode}") if starter.returncode else None


def has_clients(directory: Directory) -> bool:
    """Tell whether a program stays connected to the cache."""
    return not _wait(
        lambda: not _gauge(directory, "gateway", "local_connections"), _DISCONNECT_TIMEOUT
    )


def _open_writes(directory: Directory) -> float | None:
    """Count the files being written: programs that name the socket take no lock."""
    count = _gauge(directory, "gateway", "local_open_writes")
    # In an earlier release, this counts those of which the worker has bytes.
    return _gauge(directory, "worker", "drafts") if count is None else count


def _gauge(directory: Directory, role: str, name: str) -> float | None:
    """Return the value of a metric; None if the cache lacks it or does not answer."""
    host, _, port = directory.address(role, "http").rpartition(":")
    with (
        contextlib.suppress(OSError, ValueError),
        socket.create_connection((host, int(port)), _METRICS_TIMEOUT) as s,
        s.makefile() as answer,
    ):
        s.sendall(f"GET /metrics HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
        if found := re.search(rf"^millrace_{role}_{name}\b.* (\S+)$", answer.read(), re.MULTILINE):
            return float(found[1])
    return None


def _settled(directory: Directory) -> bool:
    """Tell whether the cache serves or has exited. In between it may be uploading."""
    return directory.pid() is not None or _unlocked(directory, "lock")


def _unlocked(directory: Directory, name: str) -> bool:
    with (
        contextlib.suppress(BlockingIOError),
        directory.locked(name, fcntl.LOCK_EX | fcntl.LOCK_NB),
    ):
        return True
    return False


def _wait(condition: Callable[[], bool], timeout: float) -> bool:
    until = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > until:
            return False
        time.sleep(_POLL)
    return True
