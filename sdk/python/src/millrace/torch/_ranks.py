"""What the datasets need of torch.distributed. No call here waits for another rank."""

import operator
from collections.abc import Callable

import torch.distributed
import torch.utils.data


def rank_and_world(rank: int | None, world: int | None) -> tuple[int, int]:
    """Return the given rank and world size, or else those of torch.distributed."""
    if rank is not None and world is not None:
        if not 0 <= rank < world:
            raise ValueError(f"rank is {rank}: want 0 to {world - 1}")
        return operator.index(rank), operator.index(world)
    if rank is not None or world is not None:
        raise ValueError("want both rank and world, or none")
    if _initialized():
        return torch.distributed.get_rank(), torch.distributed.get_world_size()
    return 0, 1


def shared_count(key: str, count: Callable[[], int]) -> int:
    """Return the count that some rank has published under a key, or else count and publish."""
    # A forked worker must not use its parent's connection to the store.
    if not _initialized() or torch.utils.data.get_worker_info():
        return count()
    store = torch.distributed.distributed_c10d._get_default_store()
    # Unlike get, add does not wait for a missing key: it returns 0. So values are counts plus one.
    value: int = store.add(key, 0)
    if not value:
        value = count() + 1
        store.set(key, str(value))
    return value - 1


def _initialized() -> bool:
    return bool(torch.distributed.is_available() and torch.distributed.is_initialized())
