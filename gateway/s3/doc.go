// Package s3 answers the S3 protocol on top of the SDK: a program
// whose environment has AWS_ENDPOINT_URL_S3 reads and writes s3://BUCKET/KEY through the
// cache, and is not changed.
//
// A bucket is that of an under-store's URI (buckets.go): where s3://B/P is bound
// at /m, the key P/k of the bucket B is the file /m/k. The configuration names
// buckets for what has no such URI, or two of them.
//
// A request goes through the guards (guard.go), which refuse web pages and
// Millrace's own requests, and with configured keys through the check of its
// signature (signature.go). What it asks for is found out in one place
// (operation.go). Objects (object.go) are opened by the SDK; the first bytes are
// there before the answer begins, so that a failure has a status and an object
// that was replaced is opened again. Bytes that lie in a local file leave from
// there (conn.go). What is likely to be read next is got ready beside that (ahead.go).
// Lists (list.go) are made of one page of the SDK's.
//
// Writes (write.go) need a verified signature. Their bytes (payload.go, chunked.go) stream into a
// writer of the SDK. A multipart upload is one such writer, which this process holds (uploads.go)
// and commits as the ranges of the parts that were named (complete.go).
//
// While security is on, the port speaks TLS as well, the key of a request says who asks
// (caller.go), and he is shown what his grants cover (view.go).
//
// Invariants:
//   - A path is judged before anything is looked up for it, in a cache or elsewhere.
//   - Every byte of an answer is of the version that its ETag names. A failure
//     behind the head cuts the connection, so that no client takes a part for
//     the whole.
//   - Nothing is committed, and no part counts, before its length, its signatures and every
//     digest that came with it are verified.
//   - A write that asks for what would not be done, such as encryption, is refused.
//   - A key that may exist outside of what is bound is refused, and never said
//     to be missing.
//   - A list that lacks keys of the bucket is an error, and never said to be complete.
//   - Signatures, secrets and query strings are in no log and no error.
//   - A request takes bounded memory, whatever the size of objects and buckets. XML is counted
//     while it is parsed (document.go).
//   - Connections, requests and uploads are shared among users (package fairshare).
//   - The position of a shared descriptor is never moved.
//   - When Run returns, all that it started has ended.
package s3
