"""Has several processes make the same random calls in a local directory and in one or two mounts.

In one mount every result must be equal. With two, the calls that change or read bytes go in turns,
as NFS demands: a turn ends with fsync, and the next begins with a lock. Descriptors and
mappings stay open meanwhile. Between turns both mounts write different ranges at the same time.
"""

import argparse
import collections
import contextlib
import ctypes
import errno
import fcntl
import mmap
import multiprocessing
import os
import random
import tempfile
import zlib

from syscalls import copy_file_range

PAGE = mmap.PAGESIZE
LARGE = 5 << 18  # enough for passthrough
MAPPED = 8 << 20
KEEP_SIZE, PUNCH_HOLE = 1, 3
NAMES = ["a", "b", "c"]
PROCESSES, SLOTS = 4, 3
OPENS = (
    [os.O_RDONLY] * 3
    + [os.O_RDWR | os.O_CREAT] * 3
    + [os.O_WRONLY | os.O_APPEND, os.O_RDWR | os.O_TRUNC]
)

libc = ctypes.CDLL(None, use_errno=True)
libc.mmap.restype = ctypes.c_void_p


def digest(data):
    return len(data), zlib.crc32(data)


def noise(length, seed):
    return random.Random(seed).randbytes(length)


class Descriptor:
    """An open file, with a mapping that reaches beyond its end, as that of LMDB does."""

    def __init__(self, path, flags):
        self.fd, self.mode, self.address = os.open(path, flags), flags & os.O_ACCMODE, None
        if self.mode != os.O_WRONLY:
            prot = mmap.PROT_READ | (mmap.PROT_WRITE if self.mode == os.O_RDWR else 0)
            self.address = libc.mmap(
                None, ctypes.c_size_t(MAPPED), prot, mmap.MAP_SHARED, self.fd, ctypes.c_long(0)
            )

    def close(self):
        if self.address:
            libc.munmap(ctypes.c_void_p(self.address), ctypes.c_size_t(MAPPED))
        os.close(self.fd)

    def stat(self):
        s = os.fstat(self.fd)
        return s.st_size, s.st_nlink

    def read(self, at, length):
        return digest(os.pread(self.fd, length, at))

    def write(self, at, length):
        return os.pwrite(self.fd, noise(length, at), at)

    def load(self, at, length):
        return digest(ctypes.string_at(self.address + at, length)) if self.address else None

    def store(self, at, length):
        if self.mode == os.O_RDWR:
            ctypes.memmove(self.address + at, noise(length, at), length)

    def truncate(self, size):
        os.ftruncate(self.fd, size)

    def allocate(self, mode, at, length):
        if libc.fallocate(self.fd, mode, ctypes.c_long(at), ctypes.c_long(length)):
            raise OSError(ctypes.get_errno(), "fallocate")

    def sync(self):
        os.fsync(self.fd)

    def lock(self, kind, at):
        if self.mode == os.O_RDWR:
            fcntl.lockf(self.fd, kind if kind == fcntl.LOCK_UN else kind | fcntl.LOCK_NB, 2, at)

    def refresh(self):
        fcntl.flock(self.fd, fcntl.LOCK_SH)
        fcntl.flock(self.fd, fcntl.LOCK_UN)
        return self.stat()


class Program:
    """The calls of one process in one directory."""

    def __init__(self, root):
        self.root, self.slots = root, {}

    def open(self, slot, name, flags):
        self.close(slot)
        self.slots[slot] = Descriptor(f"{self.root}/{name}", flags)

    def close(self, slot):
        if slot in self.slots:
            self.slots.pop(slot).close()

    def on(self, slot, call, *args):
        return getattr(self.slots[slot], call)(*args) if slot in self.slots else None

    def each(self, call, *args):
        return [self.on(slot, call, *args) for slot in sorted(self.slots)]

    def make(self, name, size, old, edited):
        path = f"{self.root}/next"
        with open(path, "wb") as f:
            f.write(noise(size, size))
        if edited:
            with open(path, "ab") as f:
                f.write(b"+")
        if old:
            os.utime(path, (1e9, 1e9))
        self.rename("next", name)

    def cat(self, name):
        with open(f"{self.root}/{name}", "rb") as f:
            return digest(f.read())

    def copy(self, name, to):
        """Copies all but the holes, as cp does."""
        with open(f"{self.root}/{name}", "rb") as source, open(f"{self.root}/next", "wb") as copy:
            size, at = source.seek(0, os.SEEK_END), 0
            with contextlib.suppress(OSError):  # until ENXIO; another error leaves other bytes
                while True:
                    at = os.lseek(source.fileno(), at, os.SEEK_DATA)
                    length = os.lseek(source.fileno(), at, os.SEEK_HOLE) - at
                    at += copy_file_range(source.fileno(), copy.fileno(), length, at)
            copy.truncate(size)
        with open(f"{self.root}/next", "ab") as f:
            f.write(b"+")
        self.rename("next", to)

    def truncate(self, name, size):
        os.truncate(f"{self.root}/{name}", size)

    def rename(self, name, to):
        os.rename(f"{self.root}/{name}", f"{self.root}/{to}")


def serve(pipe, root):
    program = Program(root)
    while True:
        call, *args = pipe.recv()
        try:
            pipe.send(getattr(program, call)(*args))
        except OSError as e:
            pipe.send(errno.errorcode[e.errno])


def start(root):
    ours, theirs = multiprocessing.Pipe()
    multiprocessing.get_context("fork").Process(
        target=serve, args=(theirs, root), daemon=True
    ).start()
    return ours


class Run:
    def __init__(self, options, local):
        self.options, self.rng, self.history = (
            options,
            random.Random(options.seed),
            collections.deque(maxlen=60),
        )
        self.hosts, self.turn = len(options.mounts), 0
        self.pairs = [
            (start(local), start(options.mounts[p % self.hosts])) for p in range(PROCESSES)
        ]

    def both(self, p, *call):
        self.history.append((p, *call))
        for pipe in self.pairs[p]:
            pipe.send(call)
        want, got = (pipe.recv() for pipe in self.pairs[p])
        assert got == want, f"the mount gives {got}, the local directory {want}"
        return want

    def make(self, p, name):
        size, old = self.rng.choice([0, 100, 9 * PAGE, LARGE]), self.rng.random() < 0.5
        self.both(p, "make", name, size, old, size == LARGE and not self.options.written_once)

    def step(self):
        rng = self.rng
        p, slot, name = (
            rng.randrange(self.turn, PROCESSES, self.hosts),
            rng.randrange(SLOTS),
            rng.choice(NAMES),
        )
        local = self.pairs[p][0]  # an fstat in the mount would refresh its pages
        local.send(("on", slot, "stat"))
        stat = local.recv()
        if (
            self.hosts > 1 and stat and stat[1] == 0
        ):  # the close of a removed file commits nothing; NFS has ESTALE
            self.both(p, "on", slot, "sync")
        if stat is None or rng.random() < 0.08:
            self.both(p, "open", slot, name, rng.choice(OPENS))
            return
        size = min(stat[0], MAPPED)
        at = rng.choice([rng.randrange(3 * PAGE), rng.randrange(size + PAGE), size])
        length = rng.randint(1, rng.choice([10, 3 * PAGE, 20 * PAGE]))
        calls = {
            ("on", slot, "read", at, length): 10,
            ("on", slot, "read", 0, MAPPED): 5,
            ("on", slot, "load", 0, size): 10,
            ("on", slot, "write", at, length): 20,
            ("on", slot, "store", at, max(min(length, size - at), 0)): 10,
            ("on", slot, "stat"): 4,
            ("on", slot, "truncate", at): 3,
            ("on", slot, "allocate", rng.choice([0, KEEP_SIZE, PUNCH_HOLE]), at, length): 5,
            ("copy", name, rng.choice(NAMES)): 2,
            ("on", slot, "sync"): 2,
            ("close", slot): 3,
            ("cat", name): 3,
            ("truncate", name, at): 1,
            ("rename", name, rng.choice(NAMES)): 1,
        }
        [call] = rng.choices(list(calls), list(calls.values()))
        self.both(p, *call)
        if call[0] == "rename" and call[2] != name:  # as on NFS, others may have cached the name
            self.both((p + 1) % PROCESSES, "cat", name)
        if rng.random() < 0.04:
            self.contend(p, slot)
        if rng.random() < 0.03:
            self.make(p, name)
        if self.hosts > 1 and rng.random() < 0.05:
            self.hand_over()

    def contend(self, p, slot):
        other = self.rng.randrange(PROCESSES)
        self.both(p, "on", slot, "lock", self.rng.choice([fcntl.LOCK_SH, fcntl.LOCK_EX]), 0)
        self.both(other, "each", "lock", self.rng.choice([fcntl.LOCK_SH, fcntl.LOCK_EX]), 1)
        self.both(other, "each", "lock", fcntl.LOCK_UN, 1)
        self.both(p, "on", slot, "lock", fcntl.LOCK_UN, 0)

    def hand_over(self):
        for p in range(self.turn, PROCESSES, self.hosts):
            self.both(p, "each", "sync")
        self.write_together(self.rng.choice(NAMES))
        self.turn = 1 - self.turn
        for p in range(self.turn, PROCESSES, self.hosts):
            self.both(p, "each", "refresh")

    def write_together(self, name):
        for p in range(PROCESSES):
            self.both(p, "open", SLOTS, name, os.O_RDWR | os.O_CREAT)
        for at in self.rng.sample(range(0, 9000, 100), 12):
            p = self.rng.randrange(PROCESSES)
            self.both(p, "on", SLOTS, "write", at, 100)
            if self.rng.random() < 0.4:
                self.both(self.rng.randrange(PROCESSES), "on", SLOTS, "sync")
            self.both(p, "on", SLOTS, "read", at, 100)
        for p in self.rng.sample(range(PROCESSES), PROCESSES):
            self.both(p, "close", SLOTS)

    def run(self):
        for name in NAMES:
            self.make(0, name)
        for _ in range(self.options.steps):
            self.step()
        for p in range(PROCESSES):
            self.both(p, "each", "sync")
            for slot in range(SLOTS):
                self.both(p, "close", slot)
        for p in range(PROCESSES):
            for name in NAMES:
                self.both(p, "cat", name)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--written-once", action="store_true", help="large files begin unedited")
    parser.add_argument("seed", type=int)
    parser.add_argument("steps", type=int)
    parser.add_argument("mounts", nargs="+", help="the paths of one new directory")
    options = parser.parse_args()
    os.mkdir(options.mounts[0])
    with tempfile.TemporaryDirectory() as local:
        run = Run(options, local)
        try:
            run.run()
        except AssertionError, EOFError:  # the latter after SIGBUS
            print("the last calls, by process:", *run.history, sep="\n")
            raise


if __name__ == "__main__":
    main()
