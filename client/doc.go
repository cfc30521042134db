// Package client is the Go SDK of Millrace. It reads, writes, lists and changes the files of
// a cluster, and administers it. The FUSE mount, the gateways and the command line are built
// on it. It needs no Raft, no under-store and no disk of its own.
//
// # Names
//
// [Client.Stat], [Client.List], [Client.Rename] and the other calls on the namespace go by gRPC
// to the leader of the masters, which the client finds and follows by itself. Each [Entry] says
// how long it may be cached. Invalidations from the masters end that time early; see
// [Client.OnNotice].
//
// # Reading
//
// [Client.Open] returns a [File], which reads one version from the workers that own its blocks.
// If a worker fails, the next owner is asked. If it is slow, the read is hedged.
//
// Files that a worker of this host has cached are read straight from its disk (short-circuit
// reads). [File.ReadOrLend] can lend that local file instead of copying from it, so that a mount
// can splice and a server can sendfile.
//
// [Client.ReadAhead] has the files of a directory fetched before they are opened.
//
// # Writing
//
// [Client.Create] and [Client.OpenWriter] return a [Writer]. It sends what is written to a draft
// on one worker, which uploads it to the under-store. Others see the new version, as a whole,
// once [Writer.Sync] or [Writer.Close] has committed it. What could not be stored can be kept for
// recovery; see [Client.RecoveryFiles].
//
// # Guarantees
//
//   - A File never mixes the bytes of two versions. A version that is gone is [ErrStale].
//   - Opening an Entry whose ticket is valid, and reading it, asks no master.
//   - When Sync or Close of a Writer succeeds, the under-store has the file.
//   - A change in a write=through under-store returns when the other connected clients with a
//     [Config.Name] have dropped what they had cached of it, or have had 2 s to.
//   - A call that changes something is repeated only if the master can recognize the
//     repetition by its idempotency key, or certainly did not carry it out.
//   - Every call ends: with its context, or when its retry budget is spent.
//   - Every goroutine belongs to the Client, and has ended when [Client.Close] returns.
package client
