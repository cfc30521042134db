"""Private caches that a release left, running or not, stay warm, and its programs go on."""

import contextlib
import os
import pickle
import subprocess
import sys
from pathlib import Path

import millrace

work, uri, release, program = sys.argv[1:]
archive = subprocess.check_output(["git", "-C", "../..", "archive", f"{release}:sdk/python/src"])
subprocess.run(["tar", "x", "-C", work], input=archive, check=True)
OLD = """
import millrace, pickle
fs = millrace.local({uri!r}, idle_exit="1m", size="1GiB", **{options!r})
{before}
print(fs.data_dir, fs.client.pool.path, pickle.dumps(fs).hex(), flush=True)
input()
{after}
"""


@contextlib.contextmanager
def old_program(home, uri, options, before="fs.client.load('/f')", after=""):
    os.environ["XDG_CACHE_HOME"] = f"{work}/{home}"
    with subprocess.Popen(
        [sys.executable, "-c", OLD.format(uri=uri, options=options, before=before, after=after)],
        env=os.environ | {"PYTHONPATH": work, "MILLRACE_BINARY": program},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as old:
        data_dir, socket, pickled = old.stdout.readline().split()
        yield Path(data_dir), socket, bytes.fromhex(pickled)
        old.communicate("\n")
    assert old.returncode == 0


def check_taken_over(fs, data_dir):
    assert fs.data_dir == data_dir
    assert fs.client.ls("/", cached=True)[0].cached == 5
    assert fs.cat_file("/f") == b"bytes"
    fs.client.expire()  # which release 50e7e1a does not know


with old_program("running", uri, {}, after="fs.cat_file('/f')") as (data_dir, socket, pickled):
    of_release = millrace.fs.MillraceFileSystem(socket)
    assert of_release.glob("/**/f") == ["/f"]
    assert millrace.PrivateCache(uri, options={"endpoint": "http://other"}).data_dir != data_dir
    check_taken_over(millrace.local(uri), data_dir)
    check_taken_over(pickle.loads(pickled), data_dir)
millrace.PrivateCache(uri).stop()

with old_program("stopped", uri, {"endpoint": os.environ["AWS_ENDPOINT_URL"]}) as (data_dir, *_):
    millrace.PrivateCache(uri).stop()
check_taken_over(millrace.local(uri, write="through"), data_dir)
millrace.PrivateCache(uri).stop()

os.mkdir(f"{work}/source")
uri, begin = f"file://{work}/source", "f = fs.open('/log', 'wb'); f.write(b'kept')"
with old_program("writing", uri, {"write": "through"}, begin, "f.close()") as (data_dir, *_):
    fs = millrace.local(uri)
assert fs.data_dir == data_dir and fs.cat_file("/log") == b"kept"
fs.stop()
