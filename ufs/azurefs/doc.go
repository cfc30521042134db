// Package azurefs is the under-store kind of Azure Blob Storage: a container, or a prefix of one. It makes the
// requests; package objstore makes files and directories of them.
//
// The version tag is the ETag, which also changes while the bytes stay (samebytes.go). Listings are
// put into byte order (order.go). An upload in parts is a list of blocks with random IDs. Azure
// knows no uploads: it drops a blob's uncommitted blocks when somebody writes the blob, and after a week.
//
// An empty blob with the metadata hdi_isfolder is a directory. In an account with a hierarchical namespace
// all directories are such blobs, and they stand in for the marks whose keys end in a slash (folders.go).
// Its files have ACLs (datalake.go).
//
// Invariants:
//   - Opening asks nothing of the network.
//   - A SAS is added to a request after the SDK has seen it, so no message has it. Tokens and a SAS are sent
//     only over https or to loopback.
//   - Copies are synchronous: nobody sees a blob that is still being filled.
package azurefs
