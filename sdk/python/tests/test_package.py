import millrace
from conftest import python


def test_import() -> None:
    assert millrace.__doc__


def test_urls_need_no_entry_point() -> None:
    python("""
from fsspec.registry import get_filesystem_class, known_implementations
del known_implementations["millrace"]
import millrace
assert get_filesystem_class("millrace") is millrace.fs.MillraceFileSystem
""")
