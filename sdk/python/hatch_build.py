"""Puts the program into the wheel.

MILLRACE_WHEEL_PROGRAM names one that is built already, for MILLRACE_WHEEL_PLATFORM; empty, it
asks for a wheel without. Otherwise the program is built here. If that fails, the package is still
a client of the host's gateway, and has the reason for those who start a private cache: pip hides
the warnings of a build.
"""

import os
import platform
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ProgramHook(BuildHookInterface):  # type: ignore[type-arg]
    """Makes a wheel for one platform if there is a program for it, else one for all."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._scratch = tempfile.TemporaryDirectory()
        program = os.environ.get("MILLRACE_WHEEL_PROGRAM")
        tag = os.environ.get("MILLRACE_WHEEL_PLATFORM")
        if program is None:
            program, tag = os.path.join(self._scratch.name, "millrace"), None
            if failure := self._build(program):
                self.app.display_warning(f"millrace.local will lack its program: {failure}")
                if version != "editable":
                    note = Path(self._scratch.name, "no-program.txt")
                    note.write_text(failure, "utf-8")
                    build_data["force_include"][str(note)] = f"millrace/{note.name}"
                return
        if program:
            build_data["pure_python"] = False
            build_data["tag"] = "py3-none-" + (tag or f"linux_{platform.machine()}")
            build_data["shared_scripts"][program] = "millrace"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._scratch.cleanup()

    def _build(self, program: str) -> str | None:
        """Build the program as the Makefile does, and return why that failed, if it did."""
        repository = Path(self.root).resolve().parent.parent
        if platform.system() != "Linux":
            return "it runs only on Linux"
        if not (repository / "cmd/millrace").is_dir():
            return "the package was not installed from the Millrace repository"
        if not shutil.which("go"):
            return "go was not on PATH"
        flags = f"-s -w -X main.version={_describe(repository) or self.metadata.version}"
        done = subprocess.run(
            ["go", "build", "-trimpath", "-buildvcs=false", "-ldflags", flags, "-o", program],
            cwd=repository / "cmd/millrace",
            env=os.environ | {"CGO_ENABLED": "0", "GOOS": "", "GOARCH": "", "GOWORK": "off"},
            capture_output=True,
            errors="replace",
        )
        return f"go build failed: {done.stderr.strip()[-2000:]}" if done.returncode else None


def _describe(repository: Path) -> str:
    """Return the name of the commit; "" without git."""
    if not shutil.which("git"):
        return ""
    command = ["git", "describe", "--tags", "--always", "--dirty"]
    return subprocess.run(command, cwd=repository, capture_output=True, text=True).stdout.strip()
