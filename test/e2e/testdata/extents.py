"""Holes, copies, unnamed files and far times, made in one directory and seen in another.

Both are the same one, by two mounts. It passes on ext4 too.
"""

import ctypes
import errno
import mmap
import os
import sys

from syscalls import copy_file_range

MIB = 1 << 20
KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 3, 16
HERE, THERE = sys.argv[1:]
DATA = os.urandom(3 * MIB)
libc = ctypes.CDLL(None, use_errno=True)


def create(name):
    return os.open(f"{HERE}/{name}", os.O_RDWR | os.O_CREAT | os.O_TRUNC)


def seen(name):
    with open(f"{THERE}/{name}", "rb") as f:
        return f.read()


def fallocate(fd, mode, at, length):
    failed = libc.fallocate(fd, mode, ctypes.c_long(at), ctypes.c_long(length))
    assert not failed, os.strerror(ctypes.get_errno())


def data_of(fd):
    ranges, end = [], 0
    try:
        while True:
            at = os.lseek(fd, end, os.SEEK_DATA)
            end = os.lseek(fd, at, os.SEEK_HOLE)
            ranges.append((at, end))
    except OSError as e:
        if e.errno != errno.ENXIO:
            raise
    return ranges


def holes():
    fd = create("sparse")
    os.pwrite(fd, DATA, MIB)
    os.pwrite(fd, b"end", 8 * MIB + 5)
    assert data_of(fd) == [(MIB, 4 * MIB), (8 * MIB, 8 * MIB + 8)], "before a sync"
    fallocate(fd, PUNCH_HOLE, 2 * MIB - 7, MIB + 7)
    fallocate(fd, ZERO_RANGE | KEEP_SIZE, MIB, 10)
    other = os.open(f"{THERE}/sparse", os.O_RDONLY)
    assert data_of(other) == [(MIB, 2 * MIB), (3 * MIB, 4 * MIB), (8 * MIB, 8 * MIB + 8)]
    assert os.fstat(other).st_blocks * 512 // (MIB - 100) == 2
    want = bytes(MIB + 10) + DATA[10 : MIB - 7] + bytes(MIB + 7) + DATA[2 * MIB :]
    assert seen("sparse") == want + bytes(4 * MIB + 5) + b"end"
    with mmap.mmap(fd, 0) as mapped:
        mapped[6 * MIB] = 1
        assert os.lseek(fd, 6 * MIB, os.SEEK_DATA) == 6 * MIB, "a dirty page is no hole"


def copies():
    source, copy = create("source"), create("copy")
    os.pwrite(source, DATA, 0)
    os.fsync(source)
    while copy_file_range(source, copy, MIB + 1):
        pass
    os.pwrite(copy, b"copy", 0)
    os.pwrite(source, b"source", MIB)
    os.close(source)
    os.close(copy)
    assert seen("copy") == b"copy" + DATA[4:]
    assert seen("source") == DATA[:MIB] + b"source" + DATA[MIB + 6 :]


def unnamed():
    before = sorted(os.listdir(HERE))
    fd = os.open(HERE, os.O_TMPFILE | os.O_RDWR, 0o640)
    os.write(fd, b"whole")
    assert os.fstat(fd).st_nlink == 0
    assert sorted(os.listdir(HERE)) == sorted(os.listdir(THERE)) == before
    os.link(f"/proc/self/fd/{fd}", "named", dst_dir_fd=os.open(HERE, os.O_RDONLY))
    assert seen("named") == b"whole"
    assert os.stat(f"{THERE}/named").st_mode & 0o777 == 0o640
    os.write(fd, b" and more")
    os.close(fd)
    assert seen("named") == b"whole and more"


def times():
    for seconds in (-12 * 10**9, 11 * 10**9):
        os.close(create(seconds))
        os.utime(f"{HERE}/{seconds}", (seconds, seconds))
        assert 0.1 < os.stat(f"{THERE}/{seconds}").st_mtime / seconds <= 1


for check in (holes, copies, unnamed, times):
    check()
