"""Private caches: `millrace up` in the background, for one user and one under-store.

    servers     which server a URI means in an environment
    config      what identifies a cache, and what may change while it stays the same one
    directory   a data directory: what it says of its cache, its locks, and how it is chosen
    process     starting and stopping the program
    handle      one program's use of a cache: when that is started or restarted
    client      the client of a handle, and the handles of this process

Invariants:
  - A data directory belongs to one URI on one server.
  - Every new connection is checked against the identity of the running cache.
  - Only millrace.local and PrivateCache.start change the settings of a running cache, except
    that a writer restores its own write options and keys before it writes.
  - A cache is not stopped while a file is being written through it, nor killed while it uploads.
  - Keys reach the program by its environment. Files have only a digest, and pickles nothing.
"""
