"""The samples of conftest.py, and training jobs that are interrupted."""

import contextlib
import datetime
import importlib
import io
import os
import re
from pathlib import Path

import torch
import torch.distributed as dist

FILES = 100
UNEVEN = [23, 1, 0, 40, 9, 14, 2]  # samples per shard
DOCS = Path(__file__).parents[3] / "docs"


def number(path, data):
    """Make a sample of a file: its number, if path and bytes belong together."""
    n = int(data.partition(b":")[0])
    assert n == int(path.rpartition("/")[2])
    return n


def length(path, data):
    return len(data)


def key(sample):
    """Return the name of a sample whose members are what they should be."""
    for extension in ("jpg", "cls"):
        assert set(sample[extension].split(f"{sample['__key__']}.{extension}".encode())) == {b""}
    return sample["__key__"]


def keys(counts):
    return sorted(f"{shard}/{i}" for shard, count in enumerate(counts) for i in range(count))


def flat(lists):
    return [item for items in lists for item in items]


def saved(state):
    """Return a state as it comes out of a checkpoint."""
    file = io.BytesIO()
    torch.save(state, file)
    file.seek(0)
    return torch.load(file)


def assert_once(seen, wanted, slack, drop_last=False):
    """Each sample came once, except that up to slack were repeated, or else dropped."""
    if drop_last:
        assert len(seen) == len(set(seen) & set(wanted))
    else:
        assert set(seen) == set(wanted)
    assert abs(len(seen) - len(wanted)) <= slack


def examples(page):
    return re.findall(r"```py\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)


def on_ranks(world, folder, function):
    """Return the results of a function on the ranks of a process group."""
    folder.mkdir()
    importlib.import_module("torch._dynamo")  # or DistributedDataParallel would, on every rank

    def run(rank):
        os.environ["GLOO_SOCKET_IFNAME"] = "lo"
        torch.set_num_threads(1)
        timeout = datetime.timedelta(minutes=2)
        dist.init_process_group("gloo", f"file://{folder}/store", timeout, world, rank)
        torch.save(function(), folder / str(rank))
        dist.barrier()

    torch.multiprocessing.start_processes(run, nprocs=world, start_method="fork")
    return [torch.load(folder / str(rank)) for rank in range(world)]


def run_guide(code, decode, client, folder, runs):
    """Run an example of pytorch.md under DistributedDataParallel; return each epoch's samples.

    Each run is a world size and the steps after which it is killed. The next loads rank 0's state.
    """
    checkpoint, epochs = None, [[], [], []]

    def train():
        os.environ["MILLRACE_GATEWAY"] = client.pool.path
        model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(1, 1))
        batches, states = [], []

        def step(batch):
            if len(batches) == steps:
                raise InterruptedError
            model(torch.ones(1)).backward()
            batches.append((space["epoch"], batch.tolist() if torch.is_tensor(batch) else batch))

        space = {"decode": decode, "step": step, "checkpoint": checkpoint}
        space["save_checkpoint"] = lambda state: states.append(saved(state))
        with contextlib.suppress(InterruptedError):
            exec(code, space)
        space.clear()  # stops the workers
        return batches, states[-1]

    for i, run in enumerate(runs):
        world, steps = run
        results = on_ranks(world, folder / str(i), train)
        checkpoint = results[0][1]
        for epoch, batch in flat(batches for batches, _ in results):
            epochs[epoch] += batch
    return epochs
