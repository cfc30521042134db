// Package s3 serves the S3 protocol on top of the SDK. An unmodified program with
// AWS_ENDPOINT_URL_S3 in its environment reads and writes s3://BUCKET/KEY through the cache.
//
// Buckets are named after the URIs of under-stores (buckets.go): where s3://B/P is bound at /m,
// the key P/k of the bucket B is the file /m/k. The configuration can name further buckets, for
// paths without such a URI and for names that clash.
//
// Requests from web pages and from Millrace itself are refused first (sender.go). The others are
// parsed in one place (operation.go) and, if keys are configured, their signatures are verified
// (signature.go). Objects (open.go, object.go) are opened by the SDK. The first bytes are read before the
// answer begins, so that a failure gets a status and a replaced object is opened again. Bytes in
// a local file are sent with sendfile (package httpd). Files that are likely to be read next are
// prepared in the background (package lookahead). Each page of a listing (list.go) is made from one page
// of the SDK's.
//
// Writes (write.go) need a verified signature. Their bytes (payload.go, chunked.go) stream into a
// writer of the SDK.
//
// What only an S3 server knows or can do is forwarded to it (forward.go): tags and attributes,
// versions, markers, copies, and multipart uploads (passthrough.go). For other under-stores a
// multipart upload is one writer, which this process holds (uploads.go) and commits as the ranges
// of the parts that were named (complete.go).
//
// Under write-back no change is forwarded: all go into the cluster's tree, as on a native path. Only
// conditional writes go straight to the under-store (put.go).
//
// While security is on, the port also speaks TLS, a request's key identifies the caller
// (caller.go), and callers see only what their grants cover (view.go).
//
// Invariants:
//   - A path is authorized before anything is looked up for it, in a cache or elsewhere.
//   - Every byte of an answer belongs to the version that its ETag names. A failure after the
//     headers closes the connection, so that no client takes a part for the whole.
//   - An object in S3 is answered with its metadata or not at all.
//   - Nothing is committed, and no part counts, before its length, its signatures and every
//     digest that came with it are verified.
//   - A write that asks for an unsupported feature, such as an object lock, is refused.
//   - A key that may exist outside of what is bound is refused, never reported as missing.
//   - A listing that lacks keys of the bucket is an error, never reported as complete.
//   - Signatures, secrets and query strings are in no log and no error.
//   - A request takes bounded memory, whatever the size of objects and buckets. XML is counted
//     while it is parsed (document.go).
//   - Connections, requests and uploads are shared among users (package fairshare).
//   - Run waits for all its goroutines.
package s3
