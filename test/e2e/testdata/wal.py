"""Uses a SQLite database in WAL mode from the two mounts whose directories are the arguments."""

import multiprocessing
import os
import sqlite3
import sys
from contextlib import closing

ROUNDS = 12


def connect(directory, timeout=60):
    db = sqlite3.connect(f"{directory}/db", timeout=timeout, isolation_level=None)
    db.execute("pragma synchronous=off")  # so only the mount commits the log
    return db


def insert(db):
    db.execute("insert into t select count(*), randomblob(3000) from t")


def visit(directory, dies):
    with closing(connect(directory)) as db:
        insert(db)
        db.execute("pragma wal_checkpoint")
        insert(db)
        if dies:
            os._exit(0)


def run(target, *calls):
    processes = [multiprocessing.get_context("fork").Process(target=target, args=a) for a in calls]
    for p in processes:
        p.start()
    for p in processes:
        p.join()
    assert not any(p.exitcode for p in processes)


def main(a, b):
    with closing(connect(a)) as first:
        first.executescript("pragma journal_mode=wal; create table t(n unique, b)")
        with closing(sqlite3.connect(f"{b}/db", timeout=0.1, isolation_level=None)) as second:
            try:
                insert(second)
                sys.exit("the second mount was not refused")
            except sqlite3.OperationalError as e:
                assert str(e) == "database is locked", e
            insert(first)
            first.close()
            insert(second)

    for i in range(ROUNDS):
        run(visit, *((d, (i + j) % 5 == 0) for j, d in enumerate((a, b, a, b))))
    for directory in (a, b):
        with closing(connect(directory)) as db:
            got = db.execute("select count(*), (select * from pragma_integrity_check) from t")
            assert (row := got.fetchone()) == (2 + 8 * ROUNDS, "ok"), row


main(*sys.argv[1:])
