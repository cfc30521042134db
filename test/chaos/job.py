"""The programs of the profile maintenance: job.py prepare|train|verify|read MOUNT_POINT [DIR].

train and read print a line when they have begun, and go on until their input ends.
"""

import collections
import fcntl
import json
import mmap
import os
import random
import select
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

SHARDS, SHARD_SIZE, PIECE = 8, 2 << 20, 64 << 10
CHECKPOINT_EVERY, CHECKPOINTS_KEPT = 20, 3
CONTENT = [random.Random(i).randbytes(SHARD_SIZE) for i in range(SHARDS)]


def shard(number: int) -> Path:
    """Half of the shards are in the bucket, and half are native."""
    return Path("bucket" if number % 2 else "native", "shards", str(number))


def require(holds: bool, what: str) -> None:
    if not holds:
        raise SystemExit(f"wrong: {what}")


def goes_on(pause: float) -> bool:
    return not select.select([sys.stdin], [], [], pause)[0]


def prepare() -> None:
    for number, content in enumerate(CONTENT):
        shard(number).parent.mkdir(exist_ok=True)
        shard(number).write_bytes(content)


class Training:
    """Gives the same weights for the same bytes."""

    def __init__(self) -> None:
        import torch

        torch.manual_seed(0)
        torch.set_num_threads(1)
        self.torch: Any = torch
        self.model = torch.nn.Linear(1024, 1024)
        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=0.01)

    def step(self, number: int, content: bytes) -> str:
        """Returns the line for the log."""
        raw = self.torch.frombuffer(bytearray(content[:4096]), dtype=self.torch.uint8)
        batch = raw.view(-1, 1024) / 255
        self.optimizer.zero_grad()
        loss = (self.model(batch) - batch).square().mean()
        loss.backward()
        self.optimizer.step()
        return f"{number} {loss.item():.5f}\n"


def train(run: Path) -> None:
    training, steps, longest = Training(), 0, 0.0
    run.mkdir()
    with (run / "lock").open("w") as lock, (run / "log").open("a", buffering=1) as log:
        fcntl.flock(lock, fcntl.LOCK_EX)
        print("begun", flush=True)
        while goes_on(0.05):
            began, content = time.monotonic(), shard(steps % SHARDS).read_bytes()
            require(content == CONTENT[steps % SHARDS], f"the shard of step {steps}")
            log.write(training.step(steps, content))
            if steps % CHECKPOINT_EVERY == 0:
                training.torch.save(training.model.state_dict(), run / "next.tmp")
                (run / "next.tmp").rename(run / f"{steps}.pt")
                (run / f"{steps - CHECKPOINTS_KEPT * CHECKPOINT_EVERY}.pt").unlink(missing_ok=True)
            steps, longest = steps + 1, max(longest, time.monotonic() - began)
        (run / "steps").write_text(str(steps))
        fcntl.flock(lock, fcntl.LOCK_UN)  # which fails if it was lost
    print(f"{steps} steps without an error; the longest took {longest:.1f} s")


def verify(run: Path) -> None:
    training, steps, log = Training(), int((run / "steps").read_text()), ""
    kept = range(0, steps, CHECKPOINT_EVERY)[-CHECKPOINTS_KEPT:]
    for step in range(steps):
        log += training.step(step, CONTENT[step % SHARDS])
        if step in kept:
            saved = training.torch.load(run / f"{step}.pt")
            same = (saved[name].equal(own) for name, own in training.model.state_dict().items())
            require(all(same), f"checkpoint {step}")
    require((run / "log").read_text() == log, "the log")
    print(f"{steps} lines and {len(kept)} checkpoints are those of the same training in memory")


def read_shard(number: int, descriptor: int) -> collections.Counter[str]:
    counts: collections.Counter[str] = collections.Counter()
    mapping, content = mmap.mmap(descriptor, 0, prot=mmap.PROT_READ), CONTENT[number]
    names = sorted(str(n) for n in range(number % 2, SHARDS, 2))
    while goes_on(0):
        at = random.randrange(SHARD_SIZE - PIECE)
        call, piece = random.choice(["pread", "mapping", "open", "list"]), slice(at, at + PIECE)
        counts["calls"] += 1
        try:
            if call == "pread":
                mapping.madvise(mmap.MADV_DONTNEED)
                os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
                require(os.pread(descriptor, PIECE, at) == content[piece], call)
            elif call == "mapping":
                require(mapping[piece] == content[piece], call)
            elif call == "open":
                other = random.randrange(SHARDS)
                require(shard(other).read_bytes() == CONTENT[other], call)
            else:
                require(sorted(p.name for p in shard(number).parent.iterdir()) == names, call)
        except OSError as error:
            print(call, error, file=sys.stderr)
            counts["failed"] += 1
    return counts


def read() -> None:
    descriptors = [os.open(shard(number), os.O_RDONLY) for number in range(4)]
    print("begun", flush=True)
    with ThreadPoolExecutor(len(descriptors)) as pool:
        counts = pool.map(read_shard, range(len(descriptors)), descriptors)
        print(json.dumps(sum(counts, collections.Counter[str]())))


if __name__ == "__main__":
    os.chdir(sys.argv[2])
    if sys.argv[3:]:
        {"train": train, "verify": verify}[sys.argv[1]](Path(sys.argv[3]))
    else:
        {"prepare": prepare, "read": read}[sys.argv[1]]()
