"""Which gateway a program means: that of the host, or else its private cache."""

import os
from dataclasses import replace

from ._caches.client import PrivateClient, handle_of, opened
from ._caches.directory import running_caches
from ._client import Client, shared


def connect(socket: str | None = None, *, patience: float = 30.0) -> Client:
    """Return a client of this host's gateway, or of the one at the path of a socket.

    Without a path, that is the socket that MILLRACE_GATEWAY names. Without that variable, it is
    the one of `millrace up` by this user or by a service, or else that of a private cache.
    ConnectionError: there is none, or there are several private caches. When a gateway ends later,
    requests wait ``patience`` seconds for the next one.
    """
    named = socket or os.environ.get("MILLRACE_GATEWAY")
    own = [handle for handle in opened.handles() if named and handle.directory.socket == named]
    client = opened.client(own[0], patience) if own else shared(socket, patience)
    try:
        client.pool.check()
        return client
    except ConnectionRefusedError, PermissionError:  # or the gateway is private to another user
        if named or not (private := _private_client(patience)):
            raise
    private.pool.check()
    return private


def _private_client(patience: float) -> Client | None:
    """Return a client of the cache that this process opened, or else a reader of the user's."""
    own = opened.handles()
    handles = own or [
        handle_of(replace(config, writing={}), str(directory.path))
        for directory, config in running_caches(os.environ).items()
    ]
    if len(handles) > 1:
        names = "; ".join(f"{h.config} ({h.directory.socket})" for h in handles)
        raise ConnectionRefusedError(
            f"this host has no Millrace gateway, and there are several private caches: {names}. "
            "Use the file system that millrace.local returns, name a socket by MILLRACE_GATEWAY, "
            "or stop the others"
        ) from None
    if own:
        return opened.client(own[0], patience)
    return PrivateClient(handles[0], patience) if handles else None
