// Package s3fs is the under-store kind of S3: a bucket, or a prefix of one,
// on AWS or any server that speaks S3's protocol.
//
// Paths are keys below the prefix, byte by byte; the slash makes directories. Keys that have no
// place in a tree of files are not listed, but reported to ufs.ListOptions.LeftOut:
//
//   - A key with an empty component ("a//b", "/a"), with a component "." or
//     "..", or with a NUL is no path; to name it is errs.Invalid, and the server
//     is not asked. A key "a/../b" is thus neither a/../b nor b, and nothing
//     leads out of the mount's prefix.
//   - Of an object with bytes that has keys below it ("a" beside "a/b"), the
//     directory above shows the file. The keys below it are files all the same:
//     recursive lists have them, and they are found by their full paths.
//   - A key with a slash at its end ("a/") is how tools mark directories: it
//     makes the directory a exist. Bytes that it holds are no file.
//
// An empty object with keys below it ("a" beside "a/b") is such a mark too, and
// so is an empty object "a_$folder$", which is not shown. Any other byte is a
// part of a name: spaces, "%", "+", "?", "\", control characters, bytes that are
// no UTF-8. Nothing is normalized: "é" in two encodings is two files. A path
// whose key is longer than the server takes (1,024 bytes, prefix included) is
// errs.Invalid.
//
// Lists are asked for with names that are encoded as in a URL, and servers
// differ in what they make of that. How one writes keys, and how common
// prefixes, is found out and not assumed (names.go).
//
// Credentials may be restricted to some prefixes, or to lists with a delimiter.
// A HEAD then says 403 of what does not exist, so that lists tell what a path
// is (stat.go), and a recursive list that is refused as a whole goes from
// directory to directory and leaves out those that are refused (list.go).
//
// MinIO lists common prefixes whose objects are all deleted if the bucket has versions.
// There they are checked (versioned.go). MinIO also loses keys of some resumed lists
// (vendor.go), and SeaweedFS lists in another order (treeorder.go). Any other list that is
// out of order fails wherever the order matters (order.go).
//
// Credentials come from the SDK's own chain (AWS_* variables, files, metadata service), or from
// the options profile, credentials_file, access_key_env with secret_key_env (and
// session_token_env), or anonymous. Credential files may be rotated while a store is open: they
// are read again every half minute, and when the server refuses the keys (keys.go). A refused
// request is then retried with the new keys (resign.go). The option requester_pays is for
// Requester Pays buckets. The options sse_c_key_file and sse_c_key_env name an SSE-C key of 32
// bytes, raw or as base64, which is sent only over https or to loopback. Requests are
// path-style, except to Amazon and other clouds that want virtual-hosted style; path_style
// overrides that.
//
// The version tag is the strong ETag without its quotes; without one it is
// "lm:SECONDS:LENGTH", from LastModified. A version ID is no part of it, since
// listings do not carry one.
//
// The first attempt of a GET is made without the SDK (get.go), whose middleware
// costs more than all else that a small object takes; what is no success is
// handed to the SDK as the outcome of its own first attempt.
//
// Reads are retried by the AWS SDK alone: 5 attempts, with 0.1 to 5 s in between, or as long as
// Retry-After says, up to 20 s. Permanent failures are not retried: an invalid certificate, and
// an endpoint that accepts a connection and does not answer within 30 s. Bodies are not
// retried: one that breaks off, or brings nothing for 30 s, is errs.Unavailable, and its reader
// asks for the rest again.
//
// A bucket that does not exist makes the root errs.NotFound and all below it
// errs.Unavailable: its files are not known to be deleted.
//
// Writes have their own retries (attempts.go): after one that may have had its effect, a HEAD
// looks for the draft's ID in the object's metadata. Before the first request of each kind, a
// probe finds out what the server does with conditions and checksums (probe.go, trial.go).
// Bodies are not signed, but have a CRC32C (payload.go). A new version takes over properties of
// the one before it (properties.go).
//
// The metadata of objects comes with reads, or from a HEAD (metadata.go). Requests of S3 clients
// are passed on with the store's credentials and options (forward.go); they carry the conditions
// that their client chose, and the first invariant is not about them.
//
// Invariants:
//   - Every change of a file carries a condition that the server was seen to honor, or
//     follows a HEAD that found the version it is meant for. RemoveFiles and Unlink send
//     their conditions without knowing that they are honored.
//   - A directory outlasts the removal of its entries through one store, however many
//     run at once: it gets a marker before the last one goes (keepdir.go).
//   - A change has succeeded if its answer has a result, or a HEAD shows it; never by a
//     status alone.
//   - Uploads of other programs are aborted only if the option abort_uploads_after says so.
//   - A request has at most two chunks of its body in memory.
//   - Opening asks nothing of the network; Close leaves no connection behind.
//   - Every answer is checked against what was asked, also where a condition
//     was sent with the request: servers that ignore Range or If-Match exist.
//   - A listing has at most two pages of the server's answer in memory, for each
//     directory that it is in where it goes from one to the other.
//   - The parser of pages agrees with the SDK's. It reads plain XML at a sixth of the cost, and
//     leaves anything else to the SDK.
//   - Messages name the bucket, the key and what to do, and never a secret.
package s3fs
