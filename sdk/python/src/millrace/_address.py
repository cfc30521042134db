"""Where the gateway of this host listens."""

import os
import socket


def _places() -> list[str]:
    """Return where the socket may be, as gateway/local/SPEC.md says."""
    if named := os.environ.get("MILLRACE_GATEWAY"):
        return [named]
    return [os.path.expanduser("~/.millrace/gateway.sock"), "/run/millrace/gateway.sock"]


def dial(path: str | None) -> socket.socket:
    """Connect to the socket at a path, or else to the first one that answers."""
    places = [path] if path else _places()
    reasons = []
    for place in places:
        s = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            s.connect(place)
        except OSError as e:
            s.close()
            reasons.append(f"{place}: {e.strerror or e}")
        except BaseException:
            s.close()
            raise
        else:
            return s
    raise ConnectionRefusedError(
        "no Millrace gateway answers on this host: start `millrace up`, call millrace.local, or "
        f"name a socket by MILLRACE_GATEWAY ({'; '.join(reasons)})"
    )
