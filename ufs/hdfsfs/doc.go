// Package hdfsfs is the under-store kind of HDFS 3.1 and later: a directory of
// a cluster with one or several NameNodes.
//
// NameNodes are called through the client library colinmarc/hdfs, which has their RPCs, high
// availability and Kerberos. It has no deadlines and no contexts, makes one call at a time, and
// does not ask for block locations or whether a file is open for write. The clients in
// namenode.go own its connections (rpcconn.go) and add these. A call is retried, on new
// connections and the next NameNode, until its context ends or 30 s have passed.
//
// Blocks are read without the library (datanode.go), whose reader passes on
// bytes of which the checksum was wrong, asks for the rest of a block whatever
// is needed, and waits for ever. Here each run of bytes within one block is one
// request for just these bytes; its packets are compared with their checksums
// before a byte is passed on; a DataNode that brings nothing for 2 s, or wrong
// bytes, is left for another replica at once, and avoided by others for half a
// minute (replicas.go).
//
// The version tag is file ID, modification time in ms and length. One stat returns a file's
// version and its blocks (locate.go). A file that is open for write, or whose modification time
// is within 2 s of the stat, is Unsettled.
//
// A file is written through the library under a hidden name, synced by the DataNodes
// (pipeline.go), and renamed. Its ID tells after a lost answer whether that happened. A new
// version keeps the ACL (acl.go), replication, block size and storage policy (layout.go) of
// the old one. Calls that the library lacks are made by rewriting its requests (rpcconn.go).
//
// Invariants:
//   - A mode is never carried over without its ACL: a file whose ACL cannot be read or set
//     is not replaced.
//   - A version is compared and replaced under a lock that our processes share (lock.go).
//   - Every byte that is returned was verified by its checksum, and a stat after its arrival
//     found the requested version. A reader buffers at most 2 MiB until that stat.
//   - Nothing waits for a NameNode or DataNode without a deadline, or beyond the
//     caller's context.
//   - Opening asks nothing of the network; Close leaves no connection and no
//     goroutine behind.
//   - A listing keeps at most 65,536 entries per directory level in memory, and
//     twice that while it reads a directory. A larger directory is read again
//     for each further 65,536, and for each part of its list. (Lists in byte order;
//     others are streamed.)
//
// A Router of a federation answers like a NameNode. It does not tell where the
// blocks of a directory above its mount points are, so such a one is asked for
// once more, without them.
//
// HDFS knows no names with a colon, and none that are not UTF-8. A list skips what it cannot
// show, and reports it to ufs.ListOptions.LeftOut: symbolic links, which are not followed, as
// errs.Unsupported; directories that cannot be listed with their error, unless the listed one
// itself fails too.
//
// Not offered, and refused as errs.Unsupported: files that are erasure-coded or
// encrypted by HDFS, blocks without checksums, and dfs.data.transfer.protection
// or dfs.encrypt.data.transfer, for which DataNodes want SASL.
package hdfsfs
