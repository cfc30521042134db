"""FileDataset and EpochSampler with torch's own DataLoader."""

import json
import random
from collections import Counter
from itertools import islice
from pathlib import Path

import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader, Subset, random_split

import millrace
from millrace.torch import EpochSampler, FileDataset
from training import FILES, assert_once, flat, number, saved


@pytest.mark.parametrize("context", [None, "fork", "forkserver", "spawn"])
def test_each_file_once_an_epoch(client: millrace.Client, context: str | None) -> None:
    files = FileDataset("/files", number, client)
    sampler = EpochSampler(files, 16, seed=3)
    loader = DataLoader(
        files,
        sampler=sampler,
        batch_size=None,
        num_workers=2 if context else 0,
        multiprocessing_context=context,
        persistent_workers=context == "spawn",  # each one imports torch
    )
    epochs = [[n for batch in loader for n in batch] for _ in range(2)]
    assert sorted(epochs[0]) == sorted(epochs[1]) == list(range(FILES))
    assert epochs[0] != epochs[1]
    sampler.set_epoch(0)
    assert [n for batch in loader for n in batch] == epochs[0]


@pytest.mark.parametrize("workers", [0, 1])
def test_a_state_has_what_the_loader_has_handed_out(client: millrace.Client, workers: int) -> None:
    files = FileDataset("/files", None, client)
    sampler = EpochSampler(files, 8)
    context = "fork" if workers else None
    loader = DataLoader(
        files, batch_sampler=sampler, num_workers=workers, multiprocessing_context=context
    )
    states = [sampler.state_dict() for _ in loader]
    whole = [(0, done) for done in range(1, len(sampler))]
    assert [(s["epoch"], s["batches"]) for s in states[:-1]] == whole
    assert (sampler.state_dict()["epoch"], sampler.state_dict()["batches"]) == (1, 0)


def test_an_epoch_is_taken_up_again(client: millrace.Client) -> None:
    files = FileDataset("/half-cached", None, client)
    client.load(files.paths[::2])
    first = EpochSampler(files, 8, seed=1, spread=True)
    begun = iter(first)
    done = [next(begun) for _ in range(5)]
    state = first.state_dict(batches=3)  # two are still with the workers
    assert saved(state) == state
    whole = done + list(begun)
    client.load("/half-cached")  # what is cached by then makes no difference
    second = EpochSampler(files, 8, seed=1, spread=True)
    second.load_state_dict(state)
    assert done[:3] + list(second) == whole
    assert list(EpochSampler(files, 8, seed=1, spread=True)) != whole
    with pytest.raises(ValueError, match="saved with seed 1, and here it is 2"):
        EpochSampler(files, 8, seed=2).load_state_dict(state)


@pytest.mark.parametrize("drop_last", [True, False])
def test_processes_share_an_epoch(client: millrace.Client, drop_last: bool) -> None:
    files = FileDataset("/files", None, client)
    shares = [
        [i for b in EpochSampler(files, 8, drop_last=drop_last, rank=r, world=3) for i in b]
        for r in range(3)
    ]
    assert len({len(s) for s in shares}) == 1
    taken = Counter(i for s in shares for i in s)
    if drop_last:
        assert max(taken.values()) == 1
        assert len(taken) == FILES // 3 // 8 * 8 * 3
    else:
        assert sorted(taken) == list(range(FILES))
        assert sum(taken.values()) == FILES + 2


@pytest.mark.parametrize("workers", [0, 2])
def test_only_a_whole_pass_advances_the_epoch(client, workers):
    files = FileDataset("/files", number, client)
    sampler, reference = EpochSampler(files, 8), EpochSampler(files, 8)
    loader = DataLoader(files, batch_sampler=sampler, num_workers=workers, collate_fn=list)
    for _ in range(2):
        next(iter(loader))
        assert list(islice(loader, len(loader))) == list(reference)
    with pytest.warns(RuntimeWarning, match="epoch 2 .* call set_epoch"):
        for _ in range(3):
            next(iter(loader))


def test_every_file_once_across_interruptions(client):
    for _ in range(500):
        n = random.randint(1, FILES)
        files = FileDataset(["/unread"] * n, client=client)
        files.missing = lambda n=n: random.choices([False, True], k=n)  # the cache keeps changing
        drop_last = n >= 5 * 6 and random.random() < 0.5
        options = {"drop_last": drop_last, "spread": random.random() < 0.5, "ahead": 0}
        seen, state = [], EpochSampler(files, 1).state_dict()
        for steps in [*random.choices(range(1, 6), k=random.randrange(4)), n]:
            world, size = random.randint(1, 5), random.randint(1, 6)
            shares, states = [], []
            for rank in range(world):
                sampler = EpochSampler(files, size, rank=rank, world=world, **options)
                sampler.load_state_dict(state)
                sampler.set_epoch(0)
                first = sampler.first_batch
                shares.append(list(islice(sampler, steps + random.randrange(9)))[:steps])
                states.append(sampler.state_dict(first + len(shares[-1])))
            assert len({tuple(map(len, batches)) for batches in shares}) == 1
            seen += flat(flat(shares))
            state = json.loads(json.dumps(random.choice(states)))
        assert_once(seen, range(n), world * size - 1 if drop_last else 5 - 1, drop_last)


def test_ranks_that_spread_without_shuffling_need_their_own_states(client):
    files = FileDataset("/files", client=client)
    files.missing = lambda: [i < 50 for i in range(FILES)]
    first, same, other = (
        EpochSampler(files, 4, shuffle=False, spread=True, rank=r, world=2) for r in (0, 0, 1)
    )
    assert next(iter(first)) == [50, 0, 52, 2]
    same.load_state_dict(first.state_dict())
    assert next(iter(same)) == [54, 4, 56, 6]
    with pytest.raises(ValueError, match="only the position of rank 0 of 2"):
        other.load_state_dict(first.state_dict())


def test_a_state_of_release_50e7e1a(client):
    sampler = EpochSampler(FileDataset("/files", client=client), 4, seed=3, rank=1, world=3)
    settings = {"files": FILES, "batch_size": 4, "seed": 3, "shuffle": True, "rank": 0, "world": 3}
    sampler.load_state_dict({"epoch": 2, "batches": 7, "missing": None, **settings})
    assert flat(sampler) == [39, 15, 30, 20, 16, 97]


def test_subsets(client, monkeypatch):
    train, _ = random_split(FileDataset("/files", number, client), [80, 20])
    half, prefetched = Subset(train, np.arange(0, 80, 2)), []
    monkeypatch.setattr(client, "prefetch", prefetched.extend)
    seen = flat(DataLoader(half, batch_sampler=EpochSampler(half, 8, spread=True), collate_fn=list))
    assert sorted(seen) == sorted(train.indices[::2])
    assert prefetched == [f"/files/{n:03d}" for n in seen]


@pytest.mark.parametrize("integer", [np.int64, np.array, torch.tensor])
def test_integers_of_libraries(client, integer):
    files = FileDataset(Path("/files"), number, client)
    assert (files[integer(3)], files[integer([3])], files[integer([3, -1])]) == (3, [3], [3, 99])
    sampler = EpochSampler(files, integer(8), seed=integer(1), rank=integer(0), world=integer(1))
    sampler.set_epoch(integer(0))
    assert list(sampler) == list(EpochSampler(files, 8, seed=1))
    assert json.loads(json.dumps(sampler.state_dict(integer(2))))["samples"] == 16


@pytest.mark.parametrize("directory", ["/empty", "/files"])
def test_an_epoch_without_a_batch_is_an_error(client, directory):
    with pytest.raises(ValueError, match="the epoch has no batch"):
        list(EpochSampler(FileDataset(directory, client=client), FILES + 1, drop_last=True))
