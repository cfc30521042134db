"""Programs that tests and benchmarks run: an S3 server, and Millrace."""

import json
import os
import secrets
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

START_LIMIT = 60.0


def tool(variable: str) -> str:
    """Return a program that `make test-python` names."""
    if variable not in os.environ:
        sys.exit(f"{variable} is not set: run this by make")
    return os.environ[variable]


def wait(condition: Callable[[], Any], what: str, limit: float = START_LIMIT) -> None:
    """Wait until a condition holds."""
    until = time.monotonic() + limit
    while not condition():
        assert time.monotonic() < until, f"waited {limit} s for {what}"
        time.sleep(0.02)


def pace() -> None:
    """Pause between two rounds of a reader or writer, so that what it outlasts gets a processor."""
    time.sleep(0.01)


class Program:
    """A program that runs until the tests stop it."""

    def __init__(self, command: list[str], log: Path, env: dict[str, str]) -> None:
        self.log = log
        with log.open("ab") as out:
            self.process = subprocess.Popen(command, stdout=out, stderr=out, env=env)

    def wait(self, ready: Callable[[], Any]) -> None:
        """Wait until it serves."""

        def serves() -> Any:
            assert self.process.poll() is None, self.log.read_text()
            return ready()

        wait(serves, str(self.process.args))

    def __enter__(self) -> Program:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self, how: int = signal.SIGTERM) -> None:
        """End it."""
        self.process.send_signal(how)
        self.process.wait(START_LIMIT)


@dataclass
class S3:
    """An S3 server with one bucket, and what programs need to use it."""

    endpoint: str
    env: dict[str, str]
    bucket: str = "bucket"
    access_log: Path | None = None

    def client(self, endpoint: str | None = None) -> Any:
        """Return a boto3 client of this server, or of another one with its keys."""
        import boto3

        return boto3.client(
            "s3",
            endpoint_url=endpoint or self.endpoint,
            region_name="us-east-1",
            aws_access_key_id=self.env["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self.env["AWS_SECRET_ACCESS_KEY"],
        )


@dataclass
class Up:
    """A running `millrace up`."""

    data: Path
    env: dict[str, str]
    pid: int

    def address(self, role: str, name: str) -> str:
        """Return where a part of it listens."""
        return str(json.loads((self.data / "addresses.json").read_text())[f"{role}-0"][name])

    @property
    def socket(self) -> str:
        return self.address("gateway", "unix")

    @property
    def masters(self) -> str:
        return self.address("master", "grpc")

    def command(self, *arguments: str) -> str:
        """Run a command of millrace."""
        command = [tool("MILLRACE_BINARY"), *arguments, "--masters", self.masters]
        done = subprocess.run(command, env=self.env, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout


@contextmanager
def s3_server(
    folder: Path,
    *,
    etags: bool = False,
    env: dict[str, str] | None = None,
    access_log: Path | None = None,
) -> Iterator[S3]:
    """Run an S3 server whose buckets are directories in folder/buckets.

    Millrace writes only to one with etags, which it keeps in extended attributes.
    env is that of a server whose keys it shares.
    """
    (folder / "buckets").mkdir(parents=True)
    meta = [] if etags else ["--nometa"]
    logging = ["--access-log", str(access_log)] if access_log else []
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        port = s.getsockname()[1]
    env = env or os.environ | {
        "AWS_ACCESS_KEY_ID": secrets.token_hex(8),
        "AWS_SECRET_ACCESS_KEY": secrets.token_hex(16),
        "AWS_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    server = Program(
        [tool("MILLRACE_VERSITYGW"), "--port", f"127.0.0.1:{port}", "--region", "us-east-1"]
        + [*logging, "--quiet", "posix", *meta, str(folder / "buckets")],
        folder / "s3.log",
        env
        | {
            "ROOT_ACCESS_KEY": env["AWS_ACCESS_KEY_ID"],
            "ROOT_SECRET_KEY": env["AWS_SECRET_ACCESS_KEY"],
        },
    )

    def answers() -> bool:
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", port)) == 0

    with server:
        server.wait(answers)
        s3 = S3(f"http://127.0.0.1:{port}", env, access_log=access_log)
        s3.client().create_bucket(Bucket=s3.bucket)
        yield s3


@contextmanager
def up(uri: str, data: Path, env: dict[str, str], *options: str) -> Iterator[Up]:
    """Run `millrace up`, on any ports and without a memory tier."""
    log = data.with_suffix(".log")
    command = [tool("MILLRACE_BINARY"), "up", uri, "--random-ports", "--memory", "0"]
    with Program([*command, "--data-dir", str(data), *options], log, env) as program:
        program.wait(lambda: b"ready " in log.read_bytes())
        yield Up(data, env, program.process.pid)
