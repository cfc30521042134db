"""A scan of some columns of Parquet files by pyarrow, through Millrace and without it.

python parquet_scan.py s3://bucket/tables --columns score,id --least 0.9

The MiB are those of the files, of which a scan reads the parts that it needs.
"""

import argparse
import sys
from collections.abc import Iterator
from functools import partial
from typing import Any

import compare
import sample

try:
    import pyarrow as pa
    import pyarrow.dataset as ds
    from pyarrow.fs import FileSystem, LocalFileSystem, S3FileSystem
except ImportError:
    sys.exit("this example needs pyarrow: pip install pyarrow")


def scan(dataset: ds.Dataset, options: argparse.Namespace) -> pa.Table:
    """Read the columns and rows that the flags name."""
    columns = options.columns.split(",") if options.columns else dataset.schema.names[:2]
    rows = None
    if options.least is not None:
        kind = dataset.schema.field(columns[0]).type
        rows = ds.field(columns[0]) >= pa.scalar(options.least).cast(kind)
    return dataset.to_table(columns=columns, filter=rows)


def scan_files(fs: Any, files: dict[str, int], options: argparse.Namespace) -> Iterator[int]:
    """Scan files of any file system, and yield their sizes."""
    scan(ds.dataset(list(files), filesystem=fs), options)
    yield from files.values()


def scan_objects(source: compare.Bucket, options: argparse.Namespace) -> Iterator[int]:
    """Do the same by boto3, which brings whole files."""
    parquet = ds.ParquetFileFormat()
    for name in source.names(".parquet"):
        data = source.whole(name)
        file = parquet.make_fragment(pa.py_buffer(data))
        scan(ds.FileSystemDataset([file], file.physical_schema, parquet), options)
        yield len(data)


def filesystem(source: compare.Source) -> tuple[FileSystem, str]:
    """Return pyarrow's own way to the same files, and the folder that they are in."""
    if isinstance(source, compare.Folder):
        return LocalFileSystem(), str(source.root)
    server = source.client.meta
    s3 = S3FileSystem(region=server.region_name, endpoint_override=server.endpoint_url)
    return s3, f"{source.name}/{source.prefix}".rstrip("/")


def main() -> None:
    flags = compare.parser(__doc__)
    flags.add_argument("--columns", help="names with commas between them (the first two)")
    flags.add_argument("--least", help="take the rows whose first column is at least this")
    options = flags.parse_args()
    sample.make(options, sample.tables)

    fs, folder = compare.cache(options)
    files = {f.path: f.size for f in fs.client.find(folder) if f.path.endswith(".parquet")}
    if not files:
        sys.exit(f"{options.uri}: there are no Parquet files")
    for name in compare.passes(fs, folder):
        compare.rate(name, partial(scan_files, fs, files, options))

    names = [f.removeprefix(folder).lstrip("/") for f in files]
    for name, source in compare.others(options):
        if isinstance(source, compare.Bucket):
            compare.rate(name, partial(scan_objects, source, options))
            name = "origin by pyarrow"
        other, root = filesystem(source)
        paths = {f"{root}/{n}": size for n, size in zip(names, files.values(), strict=True)}
        compare.rate(name, partial(scan_files, other, paths, options))


if __name__ == "__main__":
    main()
