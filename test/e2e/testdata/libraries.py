"""LMDB, HDF5 and numpy share files between processes. Arguments: a directory in two mounts."""

import multiprocessing
import os
import sys

import h5py
import lmdb
import numpy as np


def together(*ranks):
    """Runs each function in a process, and gives it the wait of a barrier."""
    context = multiprocessing.get_context("fork")
    barrier = context.Barrier(len(ranks), timeout=120)
    processes = [context.Process(target=rank, args=(barrier.wait,)) for rank in ranks]
    for p in processes:
        p.start()
    for p in processes:
        p.join()
    assert not any(p.exitcode for p in processes), [p.exitcode for p in processes]


def lmdb_reader_sees_writer(here, there):
    def add(batch):
        with lmdb.open(f"{here}/db", map_size=1 << 30) as env, env.begin(write=True) as t:
            for i in range(1000 * batch, 1000 * batch + 1000):
                t.put(b"%05d" % i, b"%05d" % i * 300)

    def count(env):
        with env.begin() as t:
            return sum(value == key * 300 for key, value in t.cursor())

    def writer(wait):
        for batch in 1, 2, 3:
            wait()
            add(batch)
            wait()

    def reader(wait):
        with lmdb.open(f"{here}/db", readonly=True, map_size=1 << 30) as env:
            for batch in 1, 2, 3:
                wait()
                assert count(env) in (1000 * batch, 1000 * batch + 1000)
                wait()
                assert count(env) == 1000 * batch + 1000

    add(0)
    os.utime(f"{here}/db/data.mdb", (1e9, 1e9))
    np.fromfile(f"{here}/db/data.mdb", "u1")  # into the cache
    together(writer, reader)
    with lmdb.open(f"{there}/db", readonly=True, lock=False) as env:
        assert count(env) == 4000


def hdf5_reader_follows_writer(here, there):
    sizes = range(100_000, 600_000, 100_000)

    def writer(wait):
        with h5py.File(f"{here}/f.h5", "w", libver="latest") as f:
            data = f.create_dataset("data", (0,), "i8", maxshape=(None,), chunks=(4096,))
            f.swmr_mode = True
            wait()
            for size in sizes:
                wait()
                data.resize((size,))
                data[-sizes.step :] = np.arange(size - sizes.step, size)
                data.flush()
                wait()

    def reader(wait):
        wait()
        with h5py.File(f"{here}/f.h5", "r", swmr=True) as f:
            data = f["data"]
            for size in sizes:
                wait()
                wait()
                data.refresh()
                assert np.array_equal(data[:], np.arange(size))

    together(writer, reader)
    with h5py.File(f"{there}/f.h5", "r+", locking=False) as f:
        f["data"][0] = -1
    with h5py.File(f"{here}/f.h5", "r", locking=False) as f:
        assert f["data"][0] == -1
        assert np.array_equal(f["data"][1:], np.arange(1, sizes[-1]))


def hosts_fill_one_memmap(*mounts):
    shape = 8, 1 << 20

    def rank(number):
        def fill(wait):
            if number == 0:
                array = np.memmap(f"{mounts[0]}/array", "u1", "w+", shape=shape)
            wait()
            if number == 1:
                array = np.memmap(f"{mounts[1]}/array", "u1", "r+", shape=shape)
            for row in range(number, shape[0], 2):
                array[row] += row + 1
                array.flush()

        return fill

    for _ in "first run", "second run":
        together(rank(0), rank(1))
        for mount in mounts:
            columns = np.fromfile(f"{mount}/array", "u1").reshape(shape).T
            assert (columns == np.arange(1, 9)).all()


if __name__ == "__main__":
    for test in lmdb_reader_sees_writer, hdf5_reader_follows_writer, hosts_fill_one_memmap:
        test(*sys.argv[1:])
