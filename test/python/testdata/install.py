"""pip builds the program where Go is; elsewhere millrace.local says what to do."""

import os
import subprocess
import sys

work, uri = sys.argv[1:]
READ = f"import millrace; fs = millrace.local({uri!r}); print(fs.cat_file('/f')); fs.stop()"


def install_and_read(target, path):
    pip = [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--no-build-isolation"]
    subprocess.run(
        [*pip, "--target", target, "../../sdk/python"], env=os.environ | {"PATH": path}, check=True
    )
    env = os.environ | {
        "PATH": work,
        "PYTHONPATH": target,
        "XDG_CACHE_HOME": work,
        "MILLRACE_BINARY": "",
    }
    return subprocess.run([sys.executable, "-c", READ], env=env, capture_output=True, text=True)


done = install_and_read(f"{work}/with", os.environ["PATH"])
assert done.stdout == "b'bytes'\n", done
done = install_and_read(f"{work}/without", work)
assert "go was not on PATH" in done.stderr and "Install Go" in done.stderr, done
