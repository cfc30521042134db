"""Orders of an epoch, without torch."""

import pytest

import millrace
from archives import archive
from conftest import Cluster
from millrace import _order, tar


def test_shuffled_is_the_same_everywhere() -> None:
    assert _order.shuffled(10, 1, 0) == _order.shuffled(10, 1, 0)
    assert _order.shuffled(10, 1, 0) != _order.shuffled(10, 1, 1)
    # A change here breaks the states that users have saved.
    assert _order.shuffled(10, 7, 3) == [8, 0, 1, 9, 7, 6, 2, 4, 3, 5]


@pytest.mark.parametrize("missing", [0, 1, 3, 50, 99, 100])
def test_spread_puts_the_missing_at_even_distances(missing: int) -> None:
    flags = [i < missing for i in range(100)]
    out = _order.spread(range(100), flags)
    assert sorted(out) == list(range(100))
    places = [p for p, i in enumerate(out) if flags[i]]
    distances = {b - a for a, b in zip(places, places[1:], strict=False)}
    assert len(distances) <= 2
    assert not distances or max(distances) - min(distances) <= 1
    assert _order.unpack(_order.pack(flags)) == flags


def test_members_of_a_tar_file(client: millrace.Client, cluster: Cluster) -> None:
    wanted = {f"{'long/' * 40}{i}": bytes([i]) * i * 1000 for i in range(20)}
    cluster.write("/a.tar", archive(wanted))
    cluster.write("/a.txt", b"no tar" * 1000)
    client.expire()
    members = tar.members(client, "/a.tar")
    parts = client.read_parts((m.file, m.offset, m.size) for m in members)
    assert dict(zip((m.name for m in members), parts, strict=True)) == wanted
    with pytest.raises(ValueError, match=r"/a.txt: .* not compressed"):
        tar.members(client, "/a.txt")
