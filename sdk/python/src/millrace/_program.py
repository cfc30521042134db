"""The program `millrace`, which platform wheels carry."""

import os
import shutil
import sysconfig
from pathlib import Path

_NAME = "millrace"


def find() -> str:
    """Return the path of the program: that of this package's wheel, or else the one on PATH."""
    here = os.path.dirname(os.path.abspath(__file__))
    places = [
        os.environ.get("MILLRACE_BINARY"),
        os.path.join(sysconfig.get_path("scripts"), _NAME),
        os.path.join(sysconfig.get_path("scripts", f"{os.name}_user"), _NAME),
        os.path.join(os.path.dirname(here), "bin", _NAME),  # pip install --target
        shutil.which(_NAME),
    ]
    for place in places:
        if place and os.path.isfile(place) and os.access(place, os.X_OK):
            return place
    note = Path(here, "no-program.txt")  # see hatch_build.py
    why = f" It was not built with this package: {note.read_text('utf-8')}" if note.exists() else ""
    raise FileNotFoundError(
        "the program millrace is neither in this Python environment nor on PATH. Install Go 1.27 "
        "or later (https://go.dev/dl/) and repeat `pip install` with --force-reinstall "
        "--no-cache-dir; or install a wheel from `make wheel`; or name the program by "
        f"MILLRACE_BINARY.{why}"
    )
