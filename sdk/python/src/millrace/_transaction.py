"""Files that wait to be committed until a block ends."""

from fsspec import transaction


class Transaction(transaction.Transaction):  # type: ignore[misc]
    """Commits its files in the order of their opening, and discards all after one that fails."""

    def complete(self, commit: bool = True) -> None:
        files = [file for file in self.files if not file.discarded]
        self.files.clear()
        self.fs._intrans = False
        try:
            # A text layer or a compressor above an open file may still hold some of its bytes.
            if commit and (unclosed := [file.path for file in files if not file.closed]):
                raise ValueError(f"nothing is committed, since files are still open: {unclosed}")
            for file in files if commit else ():
                file.commit()
        finally:
            for file in files:
                file.discard()
