// Package s3fs is the under-store kind of S3: a bucket, or a prefix of one,
// on AWS or any server that speaks S3's protocol. It makes the requests; package objstore makes
// files and directories of them, and has the rules for that. A path whose key is longer than the
// server takes (1,024 bytes, prefix included) is errs.Invalid.
//
// Lists are asked for with names that are encoded as in a URL, and servers
// differ in what they make of that. How one writes keys, and how common
// prefixes, is found out and not assumed (names.go).
//
// MinIO lists common prefixes whose objects are all deleted if the bucket has versions.
// There they are checked (versioned.go). MinIO also loses keys of some resumed lists, and
// SeaweedFS lists in another order (vendor.go).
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
// A version ID is no part of the version tag, since listings do not carry one.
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
// Before the first change of each kind, a probe finds out what the server does with conditions and
// checksums (probe.go, trial.go). Bodies are not signed, but have a CRC32C (payload.go).
//
// Requests of S3 clients are passed on with the store's credentials and options (forward.go). They
// carry the conditions that their client chose.
//
// Invariants:
//   - Uploads of other programs are aborted only if the option abort_uploads_after says so.
//   - A request has at most two chunks of its body in memory.
//   - Opening asks nothing of the network; Close leaves no connection behind.
//   - The parser of pages agrees with the SDK's. It reads plain XML at a sixth of the cost, and
//     leaves anything else to the SDK.
//   - Messages name the bucket, the key and what to do, and never a secret.
package s3fs
