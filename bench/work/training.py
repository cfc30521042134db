"""Runs PyTorch jobs with a process for each host: a Job in JSON on each line, and a Result back."""

import concurrent.futures
import dataclasses
import json
import math
import multiprocessing
import pathlib
import sys
import threading
import time
import warnings
import zlib
from typing import Any

import safetensors.torch
import torch.utils.data

BATCH = 100
WORKERS = 4  # of each loader
BARRIER_TIMEOUT = 600  # seconds

barrier: threading.Barrier  # of the job's processes, which inherit it


@dataclasses.dataclass
class Job:
    task: str  # "train" or "load"
    roots: list[str]  # where each host sees the files
    keys: list[str]
    epoch: int
    rate: float  # samples a second that all accelerators take; 0: any number


@dataclasses.dataclass
class Result:
    checksum: int
    rate: float = 0  # samples a second, from when every host has its first batch


@dataclasses.dataclass
class Samples:
    root: str
    keys: list[str]

    def __len__(self) -> int:
        return len(self.keys)

    def __getitem__(self, i: int) -> tuple[Any, int]:
        data = bytearray(pathlib.Path(self.root, self.keys[i]).read_bytes())
        return torch.frombuffer(data, dtype=torch.uint8), zlib.crc32(data, i)


def train(job: Job, rank: int) -> Result:
    """One epoch. A step begins when the last one has ended and all hosts have their batches."""
    hosts = len(job.roots)
    samples = Samples(job.roots[rank], job.keys[: len(job.keys) // hosts * hosts])
    sampler = torch.utils.data.DistributedSampler(samples, hosts, rank, seed=job.epoch)
    loader = torch.utils.data.DataLoader(samples, BATCH, sampler=sampler, num_workers=WORKERS)
    checksum, began, ended = 0, 0.0, 0.0
    for _, checksums in loader:
        barrier.wait()
        start = max(ended, time.monotonic())
        time.sleep(max(start - time.monotonic(), 0))
        began, ended = began or start, start + len(checksums) * hosts / (job.rate or math.inf)
        checksum += int(checksums.sum())
    time.sleep(max(ended - time.monotonic(), 0))
    return Result(checksum, len(sampler) / max(ended - began, 1e-6))


def load(job: Job, rank: int) -> Result:
    """Passes over each tensor once, as its copy to an accelerator would."""
    checksum = 0
    for key in job.keys:
        for tensor in safetensors.torch.load_file(pathlib.Path(job.roots[rank], key)).values():
            checksum += int(tensor.view(torch.int64).sum())
    return Result(checksum)


def on_host(job: Job, rank: int) -> Result:
    try:
        return {"train": train, "load": load}[job.task](job, rank)
    except BaseException:
        barrier.abort()
        raise


def run(job: Job) -> Result:
    global barrier
    hosts = len(job.roots)
    barrier = multiprocessing.Barrier(hosts, timeout=BARRIER_TIMEOUT)
    with concurrent.futures.ProcessPoolExecutor(hosts) as pool:
        running = [pool.submit(on_host, job, rank) for rank in range(hosts)]
    # The cause of a failure comes before what it did to the others.
    running.sort(key=lambda f: isinstance(f.exception(), threading.BrokenBarrierError))
    results = [f.result() for f in running]
    return Result(sum(r.checksum for r in results) % 2**32, sum(r.rate for r in results))


if __name__ == "__main__":
    multiprocessing.set_start_method("fork")
    torch.set_num_threads(1)
    warnings.filterwarnings("ignore", "This DataLoader will create")  # more workers than cores
    for line in sys.stdin:
        print(json.dumps(dataclasses.asdict(run(Job(**json.loads(line))))), flush=True)
