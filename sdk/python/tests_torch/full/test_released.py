"""States that the package of release 50e7e1a saves are resumed exactly."""

import importlib
import subprocess
from itertools import islice

import numpy as np
import pytest
from torchdata.stateful_dataloader import StatefulDataLoader

import millrace.torch
from archives import archive
from training import DOCS, number


@pytest.fixture(scope="module")
def released(root, client, tmp_path_factory):
    folder = tmp_path_factory.mktemp("released")
    command = ["git", "archive", "--prefix=released/", "50e7e1a:sdk/python/src/millrace"]
    package = subprocess.check_output(command, cwd=DOCS.parent)
    subprocess.run(["tar", "x", "-C", folder], input=package, check=True)
    (root / "readme").mkdir()
    for shard in range(8):  # the release took README for a sample
        members = dict.fromkeys(["README", *(f"{shard}/{i}.jpg" for i in range(9))], b"x")
        (root / "readme" / f"{shard}.tar").write_bytes(archive(members))
    client.expire()
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        return importlib.import_module("released.torch")


@pytest.mark.parametrize("kind", ["shards", "files", "spread"])
@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize(("world", "seed"), [(1, 5), (2, 5), (2, np.int64(5))])
def test_states(released, client, kind, workers, world, seed):
    def loader(package, missing):
        settings = {"seed": seed, "rank": world - 1, "world": world}
        options = {"num_workers": workers, "collate_fn": list}
        if workers:  # they can import neither the release nor the lambda
            options["multiprocessing_context"] = "fork"
        if kind == "shards":
            shards = package.ShardDataset("/readme", client=client, **settings)
            return StatefulDataLoader(shards, 4, **options)
        files = package.FileDataset("/files", number, client)
        files.missing = lambda: [i < missing for i in range(len(files))]
        sampler = package.EpochSampler(files, 4, spread=kind == "spread", **settings)
        return StatefulDataLoader(files, batch_sampler=sampler, **options)

    old, new = loader(released, missing=30), loader(millrace.torch, missing=0)
    batches = iter(old)
    assert len(list(islice(batches, 3))) == 3
    new.load_state_dict(old.state_dict())
    assert list(new) == list(batches) != []
