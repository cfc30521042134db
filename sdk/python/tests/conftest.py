"""A whole Millrace over a local directory and an S3 server, which the tests read through."""

import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import millrace
from programs import S3, Program, Up, s3_server, tool, up


@dataclass
class Cluster(Up):
    """A running Millrace: root is bound at /, the bucket at /s3, and fresh at /fresh."""

    root: Path
    fresh: Path
    """of which nothing is remembered"""
    s3: S3
    out: Path
    """bound at /out for writing, as the bucket "out" of out_s3 is at /out-s3"""
    out_s3: S3

    def settle(self) -> None:
        """Let files get so old that they are cached. Names are asked for again behind that."""
        time.sleep(2.1)

    def write(self, path: str, data: bytes) -> bytes:
        """Put a file into the under-store at /."""
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        new = file.with_name(".new")
        new.write_bytes(data)
        new.rename(file)
        return data


@pytest.fixture(scope="session")
def folder() -> Iterator[Path]:
    """Give a folder with a short path, since those of sockets are short."""
    path = Path(tempfile.mkdtemp(prefix="mr"))
    yield path
    shutil.rmtree(path, ignore_errors=True)


@pytest.fixture(scope="session")
def s3(folder: Path) -> Iterator[S3]:
    with s3_server(folder) as s3:
        yield s3


@pytest.fixture(scope="session")
def cluster(folder: Path, s3: S3) -> Iterator[Cluster]:
    root, fresh, data = folder / "root", folder / "fresh", folder / "data"
    root.mkdir()
    fresh.mkdir()
    options = ["--ufs-opt", "ttl=1s", "--cache", f"{data / 'cache'}:1GiB"]
    with (
        s3_server(
            folder / "out-s3", etags=True, env=s3.env, access_log=folder / "out.log"
        ) as out_s3,
        up(f"file://{root}", data, s3.env, *options) as running,
    ):
        cluster = Cluster(data, s3.env, running.pid, root, fresh, s3, folder / "out", out_s3)
        cluster.command(
            "ufs", "add", "/s3", f"s3://{s3.bucket}", "--ufs-opt", f"endpoint={s3.endpoint}"
        )
        cluster.command("ufs", "add", "/fresh", f"file://{fresh}", "--ufs-opt", "freshness=always")
        cluster.out.mkdir()
        out_s3.client().create_bucket(Bucket="out")
        add = ["ufs", "add", "--ufs-opt", "write=through"]
        cluster.command(*add, "/out", f"file://{cluster.out}")
        cluster.command(*add, "/out-s3", "s3://out", "--ufs-opt", f"endpoint={out_s3.endpoint}")
        yield cluster


@pytest.fixture
def client(cluster: Cluster) -> millrace.Client:
    return millrace.connect(cluster.socket)


@pytest.fixture(autouse=True)
def gateway(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Have programs of the tests find the cluster as users' programs do, and no other S3."""
    monkeypatch.setenv("MILLRACE_GATEWAY", cluster.socket)
    monkeypatch.setenv("AWS_ENDPOINT_URL", cluster.s3.endpoint)


@dataclass
class Gateway:
    """A gateway of its own, which a test may kill."""

    cluster: Cluster
    folder: Path
    program: Program | None = None

    @property
    def socket(self) -> str:
        return str(self.folder / "g.sock")

    def start(self) -> None:
        command = [tool("MILLRACE_BINARY"), "gateway", "--masters", self.cluster.masters]
        command += ["--unix-socket", self.socket, "--data-dir", str(self.folder / "g")]
        command += ["--s3-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"]
        env = self.cluster.s3.env | {"MILLRACE_SECURITY_READ_UIDS": "65534"}
        self.program = Program(command, self.folder / "g.log", env)

        def answers() -> bool:
            with socket.socket(socket.AF_UNIX) as s:
                return s.connect_ex(self.socket) == 0

        self.program.wait(answers)

    def kill(self) -> None:
        assert self.program is not None
        self.program.stop(signal.SIGKILL)


@pytest.fixture
def own_gateway(cluster: Cluster, tmp_path: Path) -> Iterator[Gateway]:
    with tempfile.TemporaryDirectory(prefix="mr") as folder:
        gateway = Gateway(cluster, Path(folder))
        gateway.start()
        yield gateway
        gateway.kill()


def python(code: str, *arguments: str) -> str:
    """Run a program in an interpreter of its own."""
    done = subprocess.run([sys.executable, "-c", code, *arguments], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout
