"""Reads files whole, many at once, as a data loader in Python does.

On stdin: a line with the number of threads and of files, and a gateway's socket
if they are to be read by read_many, then a path on each
line. "ready" is the answer. At the next line, "go", all files are read, and
the answer is the sum of their bytes, or "error: " and why. Then the next set.
"""
import concurrent.futures
import itertools
import sys


def read_whole(path):
    n = 0
    with open(path, "rb", buffering=0) as f:
        while b := f.read(1 << 20):
            n += len(b)
    return n


def batch_reader(socket):
    import millrace

    client = millrace.Client(socket)
    return lambda paths: sum(map(len, client.read_many(paths)))


def main():
    say = lambda text: print(text, flush=True)
    for line in sys.stdin:
        threads, files, socket = line.rstrip("\n").split(" ", 2)
        read, paths = read_whole, [sys.stdin.readline().rstrip("\n") for _ in range(int(files))]
        if socket:
            read, paths = batch_reader(socket), list(itertools.batched(paths, 64))
        with concurrent.futures.ThreadPoolExecutor(int(threads)) as pool:
            say("ready")
            if not sys.stdin.readline():
                return
            try:
                say(sum(pool.map(read, paths)))
            except OSError as e:
                say(f"error: {e}")


main()
