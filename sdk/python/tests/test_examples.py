"""The programs in examples/ that need no PyTorch; tests_torch has the others."""

import re
import runpy
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import load_file, save_file

import millrace
from conftest import Cluster
from millrace._private import PrivateCache

EXAMPLES = Path(__file__).parents[1] / "examples"

type Run = Callable[..., str]


@pytest.fixture(autouse=True)
def keys(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Have the examples find the S3 server of the tests, as a user's environment says it."""
    for name, value in cluster.s3.env.items():
        if name.startswith("AWS_"):
            monkeypatch.setenv(name, value)


@pytest.fixture
def bound(cluster: Cluster) -> Iterator[str]:
    """Bind a prefix of the bucket whose new names are seen at once, and return its URI."""
    uri = f"s3://{cluster.s3.bucket}/examples"
    options = ["--ufs-opt", f"endpoint={cluster.s3.endpoint}", "--ufs-opt", "ttl=1s"]
    cluster.command("ufs", "add", "/examples", uri, *options)
    yield uri
    cluster.command("ufs", "rm", "/examples")


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch, capsys: Any) -> Iterator[Run]:
    """Return what runs an example as a program, but with the libraries that are loaded here."""
    monkeypatch.syspath_prepend(EXAMPLES)

    def run(name: str, *arguments: str) -> str:
        monkeypatch.setattr(sys, "argv", [name, *arguments])
        runpy.run_path(str(EXAMPLES / f"{name}.py"), run_name="__main__")
        return str(capsys.readouterr().out)

    yield run
    for module in "compare", "sample", "safetensors_load":  # others may have these names
        sys.modules.pop(module, None)


def rates(said: str) -> dict[str, int]:
    """Return how many files each line is about."""
    lines = re.findall(r"^(.+?) +([\d,]+) in +[\d.]+ s +[\d.,]+ /s +[\d.,]+ MiB/s$", said, re.M)
    assert len(lines) == len(said.splitlines()), said
    return {name: int(count) for name, count in lines}


def test_parquet_scan(run: Run, bound: str, tmp_path: Path) -> None:
    said = run("parquet_scan", bound, "--make", "2", "--local", str(tmp_path), "--least", "0.9")
    names = ["Millrace, first pass (0% cached)", "Millrace, later pass"]
    names += ["origin by boto3", "origin by pyarrow"]
    names += ["local files, first pass", "local files, later pass"]
    assert rates(said) == dict.fromkeys(names, 2)


def test_safetensors_load_with_a_private_cache(
    run: Run, cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    uri, endpoint = f"s3://{cluster.s3.bucket}/model", cluster.s3.endpoint
    # The example finds this one, which does not stay for long.
    cache = PrivateCache(uri, size="1GiB", options={"endpoint": endpoint}, idle_exit="2s")
    client = millrace.connect(cache.start())
    said = run("safetensors_load", uri, "--private", "--endpoint", endpoint, "--make", "8")
    client.close()
    names = ["Millrace, first pass (0% cached)", "Millrace, later pass", "origin by boto3"]
    assert rates(said) == dict.fromkeys(names, 1)


def test_tensors_are_those_of_safetensors(tmp_path: Path, run: Run) -> None:
    from compare import Folder
    from safetensors_load import tensors

    arrays = {t: np.arange(12).reshape(3, 4).astype(t) for t in ("f2", "f4", "f8", "i8", "u1", "?")}
    arrays |= {"none": np.zeros((0, 3), "f4"), "one": np.array(7, "i4")}
    save_file(arrays, tmp_path / "a.safetensors", {"about": "metadata"})
    found = tensors(Folder(tmp_path).whole("a.safetensors"))
    wanted = load_file(tmp_path / "a.safetensors")
    assert found.keys() == wanted.keys()
    for name, array in found.items():
        assert array.dtype == wanted[name].dtype
        assert np.array_equal(array, wanted[name])
        assert not array.flags.owndata, "this is a copy"


@pytest.mark.parametrize(
    ("example", "missing"),
    [("image_epoch", "torch"), ("tar_shards", "torch"), ("parquet_scan", "pyarrow")]
    + [("safetensors_load", "numpy")],
)
def test_examples_say_what_to_install(
    example: str, missing: str, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, missing, None)
    with pytest.raises(SystemExit, match=f"pip install {missing}"):
        run(example, "s3://bucket/a")


def test_without_boto3_the_origin_is_left_out(
    tmp_path: Path, run: Run, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    import compare

    monkeypatch.setitem(sys.modules, "boto3", None)
    options = compare.parser(None).parse_args(["s3://bucket/a", "--local", str(tmp_path)])
    names = [name for name, _ in compare.others(options)]
    assert names == ["local files, first pass", "local files, later pass"]
    assert "pip install boto3" in capsys.readouterr().out
