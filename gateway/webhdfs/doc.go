// Package webhdfs serves Hadoop's WebHDFS protocol on top of the SDK, so that webhdfs://HOST:PORT/PATH
// is PATH of the namespace for Hadoop, Spark and fsspec. One gateway is both NameNode and DataNode.
//
// A request is parsed (request.go), its caller is identified (caller.go, token.go, hostnames.go), and
// the table in operations.go names its handler: status.go, list.go and summary.go describe, read.go and
// checksum.go read, create.go and write.go write bytes, names.go and attributes.go change the rest. Errors become the
// RemoteExceptions that Hadoop's client knows (errors.go).
//
// Operations that move bytes take two requests, as in HDFS. The first one is checked and redirected:
// for OPEN to a gateway on a host that has the bytes cached (locality.go), and else to this one.
//
// Invariants:
//   - A path is authorized before anything is looked up for it. Each of the two requests is
//     authorized by itself, and user.name is never read.
//   - All reads through one redirect get the bytes of one version, or an error.
//   - A failure after the headers closes the connection, so that no client takes a part for the whole.
//   - A file is committed only when the body of its request has arrived whole. A new one in a tree is
//     provisional until then, and its creator's next requests find it (expected.go).
//   - A token is taken over TLS alone, and is in no log and no error.
//   - A request takes bounded memory, whatever the size of files and directories.
package webhdfs
