"""ShardDataset with torch's own DataLoader."""

import copy
import json
import pickle
import random
from itertools import islice

import numpy as np
import pytest
import torch
import torch.distributed as dist
from torch.utils.data import DataLoader, IterableDataset

from archives import archive
from millrace._shards import samples
from millrace.torch import ShardDataset
from training import UNEVEN, assert_once, flat, key, keys, on_ranks


@pytest.fixture
def uneven(client):
    return lambda **options: ShardDataset("/uneven", key, mix=2, client=client, **options)


@pytest.mark.filterwarnings("error:.*set_epoch")
@pytest.mark.parametrize(
    ("context", "persistent"),
    [(None, False), ("fork", False), ("fork", True), ("spawn", True), ("forkserver", False)],
)
def test_only_a_whole_pass_advances_the_epoch(uneven, context, persistent):
    shards = uneven()
    options = {"multiprocessing_context": context, "persistent_workers": persistent}
    loader = DataLoader(shards, batch_size=None, num_workers=2 if context else 0, **options)
    epochs = []
    for epoch in range(3):
        assert shards.epoch == shards.state_dict()["epoch"] == epoch
        torch.manual_seed(0)  # so that all passes give their workers the same seeds
        peek = next(iter(loader))
        torch.manual_seed(0)
        epochs.append(list(loader))
        assert epochs[-1][0] == peek
        assert sorted(epochs[-1]) == keys(UNEVEN)
    assert epochs[0] != epochs[1] != epochs[2]
    shards.set_epoch(np.int64(1))
    assert list(loader) == epochs[1]


def test_copies_have_their_own_epoch(uneven):
    shards = uneven()
    shards.epoch = 4
    for other in copy.deepcopy(shards), pickle.loads(pickle.dumps(shards)):
        list(DataLoader(other, num_workers=1))
        assert (shards.epoch, other.epoch) == (4, 5)


class Repeated(IterableDataset):
    def __init__(self, shards):
        self.shards = shards

    def __iter__(self):
        return ((f"{epoch}", name) for epoch in range(3) for name in self.shards)


def test_a_wrapper_repeats_the_dataset_in_workers(uneven):
    shards = uneven()
    seen = list(DataLoader(Repeated(shards), batch_size=None, num_workers=2))
    for epoch in "012":
        assert sorted(name for e, name in seen if e == epoch) == keys(UNEVEN)
    assert shards.epoch == 3


def test_what_would_repeat_samples_warns(uneven):
    shards = uneven()
    next(iter(DataLoader(shards, num_workers=1)))
    with pytest.warns(RuntimeWarning, match="StatefulDataLoader"):
        shards.state_dict()
    next(iter(shards))
    with pytest.warns(RuntimeWarning, match="call set_epoch"):
        next(iter(shards))


@pytest.mark.parametrize("drop_last", [False, True])
def test_ranks_get_equal_batches(uneven, drop_last):
    ranks = [uneven(rank=r, world=3, drop_last=drop_last) for r in range(3)]
    shares = [list(DataLoader(shards, batch_size=7, num_workers=2)) for shards in ranks]
    assert len({tuple(map(len, batches)) for batches in shares}) == 1
    assert_once(flat(flat(shares)), keys(UNEVEN), 2, drop_last)


def test_the_state_of_any_rank_resumes_any_world(uneven):
    for _ in range(4):
        worlds = random.choices(range(1, 5), k=3)
        seen, state = [], uneven().state_dict()
        for world, steps in zip(worlds, [*random.choices(range(11), k=2), None], strict=True):
            ranks = [uneven(rank=r, world=world) for r in range(world)]
            for shards in ranks:
                shards.load_state_dict(state)
                shards.set_epoch(0)
                seen += islice(shards, steps)
            state = json.loads(json.dumps(random.choice(ranks).state_dict()))
        assert_once(seen, keys(UNEVEN), sum(world - 1 for world in worlds))
        assert state["epoch"] == 1


def test_a_resumed_epoch_has_the_same_order(uneven):
    first, second = uneven(), uneven()
    done = list(islice(first, 27))
    second.load_state_dict(first.state_dict())
    assert done + list(second) == list(uneven())


def test_without_balance_ranks_get_whole_shards(uneven):
    ranks = [uneven(rank=r, world=2, balance=False) for r in range(2)]
    assert sorted(flat(ranks)) == keys(UNEVEN)
    assert not ranks[0].counts
    ranks[1].load_state_dict(ranks[0].state_dict())
    next(iter(ranks[0]))
    with pytest.raises(ValueError, match="only the position of rank 0 of 2"):
        ranks[1].load_state_dict(ranks[0].state_dict())


def test_given_counts_are_checked(uneven):
    shards = uneven(rank=0, world=2, shuffle=False, counts={"/uneven/0.tar": 22})
    with pytest.raises(ValueError, match="/uneven/0.tar: has 23 samples, but .* for 22"):
        list(shards)


def test_ranks_share_counts_without_waiting_for_each_other(uneven, tmp_path):
    def count():
        if dist.get_rank() == 1:
            dist.barrier()
            del samples.index
        counts = uneven().counts
        if dist.get_rank() == 0:
            dist.barrier()
        return counts

    wanted = {f"/uneven/{i}.tar": n for i, n in enumerate(UNEVEN)}
    assert on_ranks(2, tmp_path / "ranks", count) == [wanted] * 2


def error_of(loader):
    """Return a worker's error. Workers take 5 s each to stop if that is left to the collector."""
    batches = iter(loader)
    with pytest.raises(ValueError) as error:
        list(batches)
    batches._shutdown_workers()
    return str(error.value)


def test_a_position_needs_the_same_workers(uneven):
    shards = uneven()
    next(iter(shards))
    shards.load_state_dict(shards.state_dict())
    assert "the same num_workers" in error_of(DataLoader(shards, num_workers=2))


@pytest.mark.parametrize("source", ["/empty", "/files", "/uneven/2.tar"])
def test_an_epoch_without_a_sample_is_an_error(client, source):
    message = f"{source}: the epoch has no sample"
    with pytest.raises(ValueError, match=message):
        list(ShardDataset(source, client=client, rank=0, world=2))
    assert message in error_of(DataLoader(ShardDataset(source, client=client), num_workers=2))


@pytest.mark.parametrize("batch_size", [None, 2])
def test_capitals_survive_the_loader(root, client, batch_size):
    (root / f"{batch_size}.tar").write_bytes(archive({"0.JPG": b"a", "1.jpg": b"b"}))
    client.expire()
    shards = ShardDataset(f"/{batch_size}.tar", shuffle=False, client=client)
    batch, *_ = DataLoader(shards, batch_size=batch_size, num_workers=2)
    assert list(batch) == ["__key__", "jpg"]
    assert batch["jpg"] == batch["JPG"] == ([b"a", b"b"] if batch_size else b"a")


def test_a_state_of_release_50e7e1a(client):
    settings = {"seed": 3, "shuffle": True, "mix": 2, "rank": 1, "world": 2}
    shards = ShardDataset("/shards", key, client=client, **settings)
    shards.load_state_dict({"epoch": 2, "samples": 25, "shards": 6, **settings})
    assert list(shards) == ["4/5", "4/2", "4/4", "4/8", "4/7"]
