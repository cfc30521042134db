"""Read and write files in S3 and HDFS through the Millrace cache of this host.

>>> import millrace
>>> client = millrace.connect()
>>> client.read("/images/7.jpg")
"""

from ._client import Client
from ._discovery import connect
from ._entry import Entry
from ._errors import StaleFileError
from ._file import File
from ._pending import FlushError, PendingChange
from ._private import PrivateCache, local
from ._writer import Writer

__all__ = [
    "Client",
    "Entry",
    "File",
    "FlushError",
    "PendingChange",
    "PrivateCache",
    "StaleFileError",
    "Writer",
    "connect",
    "local",
]
