"""Interrupted jobs with torchdata's StatefulDataLoader, which needs a current torch."""

import random
from itertools import islice

import pytest
from torchdata.stateful_dataloader import StatefulDataLoader

from millrace.torch import EpochSampler, FileDataset, ShardDataset
from training import FILES, UNEVEN, assert_once, examples, flat, key, keys, number, run_guide, saved

pytestmark = [
    pytest.mark.filterwarnings("error::RuntimeWarning"),
    pytest.mark.filterwarnings("ignore:.*(set_vital|will create|use of fork)"),
]
SAMPLES = {"files": range(FILES), "shards": keys(UNEVEN)}


def loader_of(client, kind, batch_size, options, **place):
    if kind == "shards":
        shards = ShardDataset("/uneven", key, mix=2, client=client, **place)
        return StatefulDataLoader(shards, batch_size, collate_fn=list, **options)
    files = FileDataset("/files", number, client)
    sampler = EpochSampler(files, batch_size, **place)
    return StatefulDataLoader(files, batch_sampler=sampler, collate_fn=list, **options)


def random_options():
    workers = random.randrange(4)
    return {"num_workers": workers, "persistent_workers": workers > 0 and random.random() < 0.5}


@pytest.mark.parametrize("kind", SAMPLES)
@pytest.mark.parametrize("case", range(30))
def test_an_interruption_changes_no_batch(client, kind, case):
    world, batch_size, options = random.randint(1, 4), random.randint(1, 12), random_options()
    options["snapshot_every_n_steps"] = random.choice([1, 1, 3])
    options["drop_last"] = kind == "shards" and batch_size < 7 and random.random() < 0.5
    rank = random.randrange(world)
    print(world, rank, batch_size, options)
    first, whole, resumed = (
        loader_of(client, kind, batch_size, options, rank=r, world=world) for r in (0, rank, rank)
    )
    epochs = [list(whole) for _ in range(4)]
    assert epochs[1] != epochs[2] != epochs[3]
    list(first)
    length = len(epochs[1])
    steps = random.choice([0, 1, random.randrange(length), length - 1, length, None])
    list(islice(first, steps))
    resumed.load_state_dict(saved(first.state_dict()))
    if steps is not None:
        assert list(resumed) == epochs[1][steps:]
    assert [list(resumed), list(resumed)] == epochs[2:]


@pytest.mark.parametrize("kind", SAMPLES)
@pytest.mark.parametrize("case", range(20))
def test_every_sample_once_across_world_sizes(client, kind, case):
    worlds, options = random.choices(range(1, 5), k=3), random_options()
    print(worlds, options)
    seen, state = [], {}
    for world, steps in zip(worlds, [*random.choices(range(7), k=2), None], strict=True):
        batch_size, shares, states = random.randint(1, 6), [], []
        for rank in range(world):
            loader = loader_of(client, kind, batch_size, options, rank=rank, world=world)
            loader.load_state_dict(saved(state))
            shares.append(list(islice(loader, steps)))
            states.append(saved(loader.state_dict()))
        assert len({tuple(map(len, batches)) for batches in shares}) == 1
        seen += flat(flat(shares))
        state = states[0]
        if len(shares[0]) != steps:
            break  # the epoch is over
    if kind == "files":
        slack = max(worlds) - 1
    else:
        slack = worlds[0] - 1 + sum(w - 1 for w in worlds[1:]) * max(options["num_workers"], 1)
    assert_once(seen, SAMPLES[kind], slack)


def test_the_guide_to_shards(client, tmp_path):
    code = examples("pytorch.md")[1].replace("/shards/", "/uneven/")
    epochs = run_guide(code, key, client, tmp_path, [(2, 5), (2, 4), (3, None)])
    for seen, slack in zip(epochs, [1, 1 + 2 * 2, 2], strict=True):
        assert_once(seen, keys(UNEVEN[:5]), slack)
