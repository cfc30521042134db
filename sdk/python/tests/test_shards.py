"""Finding, reading and dividing shards, without torch."""

import errno
import io
import random
import tempfile

import pytest
from braceexpand import braceexpand
from webdataset.tariterators import group_by_keys, tar_file_expander

from archives import archive
from millrace._shards import names, samples
from millrace._shards.plan import Plan, Position


@pytest.mark.parametrize(
    "pattern",
    [
        "a",
        "{0..11}",
        "{008..11}",
        "{10..02..4}",
        "{a..c}{1,}",
        "{a,b{1..3}/{x,y}}z",
        "{a},{}{1..b}",
    ],
)
def test_braces(pattern):
    assert list(names.expand(pattern)) == list(braceexpand(pattern))


def test_names(client, cluster):
    shards = ["0.tar", "1.tar.gz", "2.TAR", "3.tgz", "{a,b}/4.tar"]
    for name in [*shards, "0.tar.gz", "._0.tar", "0.tar.idx"]:
        (cluster.fresh / "names" / name).parent.mkdir(exist_ok=True)
        (cluster.fresh / "names" / name).touch()
    for source, wanted in {
        "/fresh/names": shards,
        "millrace:///fresh/names/0.tar.gz": ["0.tar.gz"],
        "/fresh/names/{a,b}": ["{a,b}/4.tar"],
        "/fresh/names/{0..1}.tar::millrace:///fresh/names/3.tgz": ["0.tar", "1.tar", "3.tgz"],
    }.items():
        assert names.find(client, source) == [f"/fresh/names/{name}" for name in wanted]
    with pytest.raises(ValueError, match="more than 1,000,000 shards"):
        names.find(client, "/{0..99999999999}.tar")


@pytest.fixture
def read(client, cluster, tmp_path):
    def read(data):
        (cluster.fresh / f"{tmp_path.name}.tar").write_bytes(data)
        with samples.index(client, f"/fresh/{tmp_path.name}.tar") as locations:
            return list(samples.read(client, locations))

    return read


def shard(names, compression=""):
    return archive({name: name.encode() for name in names.split()}, compression)


@pytest.mark.parametrize("compression", ["", "gz", "bz2", "xz"])
def test_samples_are_those_of_webdataset(read, compression):
    members = "README ._0.JPG 0.JPG ._0.cls LICENSE 0.cls __meta__/a.txt ./v1.2/É.Seg.PNG .DS_Store"
    data = shard(members, compression)
    wanted = list(group_by_keys(tar_file_expander([{"url": "", "stream": io.BytesIO(data)}])))
    assert len(wanted) == 2
    assert [{**sample, "__url__": ""} for sample in read(data)] == wanted


@pytest.mark.parametrize(
    ("members", "wanted"),
    [
        ("d/._0.jpg d/0.jpg d/._0.cls d/0.cls __MACOSX/d/._0.jpg", [["jpg", "cls"]]),
        ("0.x 0.X", [["x", "X"]]),
        ("0 0.cls", [["", "cls"]]),
        ("0 1", [[""], [""]]),
        ("README", []),
    ],
)
def test_extensions(read, members, wanted):
    assert [list(sample)[1:] for sample in read(shard(members))] == wanted


def test_capitals_still_work_as_keys(read):
    (sample,) = read(shard("0.JPG 0.CLS"))
    assert "JPG" in sample and "PNG" not in sample
    assert sample["JPG"] == sample.get("JPG") == b"0.JPG"
    sample["JPG"], sample["Label"] = "decoded", sample.pop("CLS")
    assert sample == {"__key__": "0", "jpg": "decoded", "Label": b"0.CLS"}
    del sample["JPG"]
    assert "jpg" not in sample


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"", id="empty"),
        pytest.param(b"text" * 1000, id="text"),
        pytest.param(shard("0.a 1.a")[:1100], id="cut header"),
        pytest.param(shard("0.a 1.a")[:1537], id="cut data"),
        pytest.param(shard("0.a 1.a").replace(b"1.a", b"2.a"), id="header checksum"),
        pytest.param(shard("0.a 1.a", "gz")[:-8] + bytes(8), id="gzip checksum"),
        pytest.param(shard("0.a 1.a", "xz")[:-20], id="cut xz"),
    ],
)
def test_a_damaged_shard_is_named(read, data):
    with pytest.raises(ValueError, match=r"^/fresh/.*\.tar: "):
        read(data)


def test_a_full_temporary_directory(read, monkeypatch):
    monkeypatch.setattr(tempfile, "TemporaryFile", lambda: io.FileIO("/dev/full", "w+"))
    with pytest.raises(OSError, match="set TMPDIR .*/fresh/") as error:
        read(shard("0.a", "gz"))
    assert error.value.errno == errno.ENOSPC


def samples_in(windows, counts):
    found = []
    for w in windows:
        mixed = [(s.source, i) for s in w.source for i in range(counts[s.source])[s.start : s.stop]]
        random.Random(0).shuffle(mixed)
        found += mixed[w.start : w.stop]
    return found


def test_plans_have_every_sample_once():
    """Each worker is interrupted at points of its own, and resumes with other world sizes."""
    for _ in range(2000):
        counts = {str(i): random.choice([0, 1, 5, 31]) for i in range(random.randrange(9))}
        workers, mix, drop_last = random.randint(1, 5), random.randint(1, 4), random.random() < 0.5
        worlds = random.choices(range(1, 7), k=random.randint(1, 4))
        seen = []
        for worker in range(workers):
            plan = Plan(list(counts), counts.copy, worker, mix, drop_last)
            position = Position(0, "samples" if worlds[0] > 1 else "shards", workers=workers)
            for run, world in enumerate(worlds, 1):
                shares = [samples_in(share, counts) for share in plan.shares(position, world)]
                (size,) = set(map(len, shares))
                done = size if run == len(worlds) else random.randint(0, size)
                seen += [sample for share in shares for sample in share[:done]]
                position = position._replace(earlier=(*position.earlier, (world, done)))
        total = sum(counts.values())
        assert len(set(seen)) == (len(seen) if drop_last else total)
        assert abs(len(seen) - total) <= worlds[0] - 1 + workers * sum(w - 1 for w in worlds[1:])
