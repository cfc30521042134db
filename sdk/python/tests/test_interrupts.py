"""Ctrl-C at any moment of a read leaves no descriptor behind."""

from conftest import Cluster, python

INTERRUPTED = """
import gc, os, random, signal, sys, time, fsspec
random.seed(os.environ.get("MILLRACE_SEED"))
fs = fsspec.filesystem("millrace")
client, path = fs.client, "/out-s3/interrupted"
want = client.read(path)

def by_file():
    with client.open(path) as f:
        f.fileno()
        return f.read()

def files():
    gc.collect()
    return sum(os.path.isfile(f"/proc/self/fd/{fd}") for fd in os.listdir("/proc/self/fd"))

def interrupt(*_):
    global fired
    fired = True
    raise KeyboardInterrupt

def until_interrupted(read):
    signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 2e-3))
    while not fired:  # Python ignores an exception in a finalizer
        assert read() == want

by_file()
before = files()
signal.signal(signal.SIGALRM, interrupt)
for read in (
    lambda: fs.exists(path) and fs.isfile(path) and client.read(path),
    lambda: client.read_many([path] * 70)[-1],
    by_file,
):
    for _ in range(400):
        fired = False
        try:
            until_interrupted(read)
        except KeyboardInterrupt:
            pass
    assert read() == want
    assert files() == before, f"{files() - before} descriptors have leaked"
"""


def test_interrupted_reads(cluster: Cluster, client) -> None:
    client.write("/out-s3/interrupted", bytes(range(256)) * 16)
    client.load("/out-s3/interrupted")
    python(INTERRUPTED)
