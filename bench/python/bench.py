"""Measures the Python package beside the same loops on local files and on the origin.

All of a row runs in turn, several times, and the medians are compared; before each run the
kernel drops what it has cached, of both. The cache and the local files are on one disk. CPU is
that of Millrace's processes. Run it by `make bench-python`, as root.
"""

import argparse
import json
import multiprocessing
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import millrace
import programs

PROCESSES = 4
BATCH = 64
SMALL = 100 << 10
ROUND_TRIP = 0.020
CLOCK = os.sysconf("SC_CLK_TCK")

# What a run does: it gets a share of the work, and returns nothing.
Work = Callable[[Sequence[Any]], None]


@dataclass
class Row:
    """One line of the table: our way and the one beside it."""

    name: str
    beside: str
    target: float | None
    ours: Work
    theirs: Work
    work: Sequence[Any]
    processes: int = PROCESSES
    cold: bool = False
    most_runs: int = 9
    before: Callable[[], None] = field(default=lambda: None)
    pids: Sequence[int] = ()


def drop_caches() -> None:
    """Have the kernel forget what it has read."""
    os.sync()
    Path("/proc/sys/vm/drop_caches").write_text("3")


def cpu(pids: Iterable[int]) -> float:
    """Return the seconds of CPU that processes have taken."""
    ticks = 0
    for pid in pids:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / CLOCK


def _share(work: Work, share: Sequence[Any], start: Any, failed: Any) -> None:
    start.wait()
    try:
        work(share)
    except BaseException:
        failed.set()
        raise


def run(work: Work, items: Sequence[Any], processes: int) -> float:
    """Return the seconds that processes take for their shares."""
    context = multiprocessing.get_context("fork")
    start, failed = context.Barrier(processes + 1), context.Event()
    all_of_them = [
        context.Process(target=_share, args=(work, items[i::processes], start, failed))
        for i in range(processes)
    ]
    for p in all_of_them:
        p.start()
    start.wait()
    began = time.perf_counter()
    for p in all_of_them:
        p.join()
    took = time.perf_counter() - began
    if failed.is_set():
        sys.exit("a run failed")
    return took


def measure(row: Row, runs: int) -> dict[str, Any]:
    """Run both ways in turn."""
    ours, theirs, spent = [], [], []
    for number in range(min(runs, row.most_runs)):
        order = [True, False] if number % 2 else [False, True]
        for mine in order:
            row.before() if mine else None
            drop_caches()
            before = cpu(row.pids)
            took = run(row.ours if mine else row.theirs, row.work, row.processes)
            if mine:
                ours.append(took)
                spent.append(cpu(row.pids) - before)
            else:
                theirs.append(took)
    ratio = statistics.median(theirs) / statistics.median(ours)
    result = {
        "work": row.name,
        "beside": row.beside,
        "ours_s": round(statistics.median(ours), 3),
        "theirs_s": round(statistics.median(theirs), 3),
        "ratio": round(ratio, 2),
        "target": row.target,
        "cpu_us_each": round(statistics.median(spent) / len(row.work) * 1e6),
    }
    missed = " MISSED" if row.target and ratio < row.target else ""
    print(
        f"{row.name:58} {result['ours_s']:8.3f} s {result['theirs_s']:8.3f} s  "
        f"x {ratio:5.2f} (target {row.target}){missed}  {result['cpu_us_each']} us CPU each",
        flush=True,
    )
    return result


class Ways:
    """The loops that are compared, over one set of files."""

    def __init__(self, root: Path, socket: str) -> None:
        self.root, self.socket, self.client = root, socket, millrace.connect(socket)

    def local(self, paths: Sequence[str]) -> None:
        for p in paths:
            with open(f"{self.root}{p}", "rb") as f:
                assert len(f.read()) == SMALL

    def batches(self, paths: Sequence[str]) -> None:
        for i in range(0, len(paths), BATCH):
            for data in self.client.read_many(paths[i : i + BATCH]):
                assert len(data) == SMALL

    def single(self, paths: Sequence[str]) -> None:
        for p in paths:
            assert len(self.client.read(p)) == SMALL

    def pread_local(self, offsets: Sequence[int]) -> None:
        fd = os.open(self.root / "large", os.O_RDONLY)
        for o in offsets:
            assert len(os.pread(fd, 4096, o)) == 4096
        os.close(fd)

    def pread(self, offsets: Sequence[int]) -> None:
        with self.client.open("/large") as f:
            for o in offsets:
                assert len(f.pread(o, 4096)) == 4096

    def parquet_local(self, groups: Sequence[int]) -> None:
        import pyarrow.parquet

        with pyarrow.parquet.ParquetFile(self.root / "table.parquet") as f:
            for g in groups:
                assert f.read_row_group(g).num_rows

    def parquet(self, groups: Sequence[int]) -> None:
        import fsspec
        import pyarrow.parquet

        fs = fsspec.filesystem("millrace", socket=self.socket)
        with fs.open("/table.parquet") as f, pyarrow.parquet.ParquetFile(f) as table:
            for g in groups:
                assert table.read_row_group(g).num_rows


def boto3_of(s3: programs.S3, endpoint: str, threads: int = 1) -> Work:
    """Return a loop that gets objects by boto3."""

    def work(paths: Sequence[str]) -> None:
        client = s3.client(endpoint)

        def some(share: Sequence[str]) -> None:
            for p in share:
                got = client.get_object(Bucket=s3.bucket, Key=p.lstrip("/"))
                assert len(got["Body"].read()) == SMALL

        together = [
            threading.Thread(target=some, args=(paths[i::threads],)) for i in range(threads)
        ]
        for t in together:
            t.start()
        for t in together:
            t.join()

    return work


def write_files(root: Path, files: int, large: int) -> list[str]:
    """Write the files that are read: small ones, a large one and a table."""
    import numpy as np
    import pyarrow as pa
    import pyarrow.parquet

    r = random.Random(1)
    (root / "small").mkdir(parents=True)
    paths = [f"/small/{i:05d}" for i in range(files)]
    for p in paths:
        Path(f"{root}{p}").write_bytes(r.randbytes(SMALL))
    with (root / "large").open("wb") as f:
        for _ in range(large >> 20):
            f.write(r.randbytes(1 << 20))
    with (root / "huge").open("wb") as f:
        f.truncate(4 << 30)
    numbers = np.random.default_rng(1)
    columns = {f"c{i}": numbers.random(4_000_000) for i in range(8)}
    pyarrow.parquet.write_table(pa.table(columns), root / "table.parquet", row_group_size=100_000)
    r.shuffle(paths)
    return paths


def main() -> None:
    """Measure, print the table, and write it as JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="how often each row is run")
    parser.add_argument("--files", type=int, default=10_000, help="how many small files there are")
    parser.add_argument("--only", default="", help="rows whose name has this text")
    parser.add_argument("--json", type=Path, help="where the figures go")
    options = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="mrb", dir=os.environ.get("TMPDIR", "/var/tmp")))
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        results = compare(stack, folder, options)
    if options.json:
        options.json.parent.mkdir(parents=True, exist_ok=True)
        options.json.write_text(json.dumps(results, indent=1) + "\n")


def compare(stack: ExitStack, folder: Path, options: argparse.Namespace) -> list[dict[str, Any]]:
    """Start everything, and go through the rows."""
    s3 = stack.enter_context(programs.s3_server(folder))
    root = folder / "buckets" / s3.bucket
    paths = write_files(root, options.files, 1 << 30)
    time.sleep(2.1)
    arguments = ["--cache", f"{folder / 'cache'}:20GiB", "--ufs-opt", f"endpoint={s3.endpoint}"]
    cluster = stack.enter_context(
        programs.up(f"s3://{s3.bucket}", folder / "data", s3.env, *arguments)
    )
    client = millrace.connect(cluster.socket)
    client.load("/")
    ways = Ways(root, cluster.socket)
    far = stack.enter_context(far_away(s3))
    near = f"http://{cluster.address('gateway', 's3')}"
    pids = [cluster.pid]
    offsets = [random.Random(2).randrange((1 << 30) // 4096) * 4096 for _ in range(50_000)]

    def forget() -> None:
        cluster.command("free", "/small")

    rows = [
        Row(f"small files by read_many, {BATCH} at once", "open().read() on the local disk", 1.0,
            ways.batches, ways.local, paths),
        Row("small files, one at a time", "open().read() on the local disk", 0.6,
            ways.single, ways.local, paths),
        Row("small files by boto3 through the gateway", "boto3 on the origin, 20 ms away", 5.0,
            boto3_of(s3, near), boto3_of(s3, far), paths, most_runs=1),
        Row("4 KiB at random in 1 GiB", "os.pread on the local file", 0.7,
            ways.pread, ways.pread_local, offsets, processes=1),
        Row("Parquet row groups by pyarrow", "the local file", 0.8,
            ways.parquet, ways.parquet_local, list(range(40)), processes=1),
        Row("first epoch, cold, by read_many", "boto3 on the origin, 16 threads each", 1.0,
            ways.batches, boto3_of(s3, s3.endpoint, threads=16), paths, before=forget),
    ]  # fmt: skip
    results = []
    for row in rows:
        if options.only in row.name:
            row.pids = pids
            results.append(measure(row, options.runs))
    results.append(mapped(client))
    return results


def mapped(client: millrace.Client) -> dict[str, Any]:
    """Show that a mapped file takes no memory of the process beside the kernel's cache."""
    with client.open("/huge") as f, f.mmap() as m:
        total = sum(m[i] for i in range(0, len(m), 4096))
        status = Path("/proc/self/smaps_rollup").read_text()
        own = next(int(s.split()[1]) for s in status.splitlines() if s.startswith("Anonymous"))
        print(
            f"mmap of {len(m) >> 20} MiB: {own >> 10} MiB of memory are the process's own ({total})"
        )
    return {"work": "mmap", "own_kib": own}


class far_away:  # noqa: N801 # used like a function
    """The S3 server behind a link with a round trip of 20 ms; its URL."""

    def __init__(self, s3: programs.S3) -> None:
        self.s3 = s3

    def __enter__(self) -> str:
        port = self.s3.endpoint.rpartition(":")[2]
        link = Path(__file__).with_name("link.py")
        self.process = subprocess.Popen(
            [sys.executable, link, port, str(ROUND_TRIP)], stdout=subprocess.PIPE, text=True
        )
        assert self.process.stdout is not None
        return f"http://127.0.0.1:{self.process.stdout.readline().strip()}"

    def __exit__(self, *_: object) -> None:
        self.process.terminate()
        self.process.wait()


if __name__ == "__main__":
    main()
