// Package objstore makes a tree of files of a bucket. It has what all object stores share: directories
// from prefixes, keys that are no paths, conditional changes with their retries, and the properties of
// objects. An adapter supplies the requests of its cloud, as a Bucket.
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
// so is an empty object "a_$folder$", which is not shown, and one that its cloud calls a folder (folders.go).
// An object may be marked as a symbolic link, which is for the namespace to follow (links.go). Any other byte is a
// part of a name: spaces, "%", "+", "?", "\", control characters, bytes that are
// no UTF-8. Nothing is normalized: "é" in two encodings is two files.
//
// Credentials may be restricted to some prefixes, or to lists with a delimiter.
// A HEAD then says 403 of what does not exist, so that lists tell what a path
// is (stat.go), and a recursive list that is refused as a whole goes from
// directory to directory and leaves out those that are refused (list.go). A list
// that is not in the Order of its server fails wherever the order matters (order.go).
//
// The version tag is the strong ETag without its quotes; without one it is
// "lm:SECONDS:LENGTH", from the time of the last change (tag.go).
//
// A bucket that does not exist makes the root errs.NotFound and all below it
// errs.Unavailable: its files are not known to be deleted.
//
// After an attempt that may have had its effect, a HEAD looks for the draft's ID in the object's
// metadata (attempts.go). A new version takes over properties of the one before it (properties.go).
// Properties are headers with S3's names, whatever the cloud.
//
// Invariants:
//   - Every change of a file carries a condition that the server honors, or follows a HEAD that
//     found the version it is meant for. RemoveFiles and Unlink send their conditions without
//     knowing that they are honored.
//   - A directory outlasts the removal of its entries through one store, however many
//     run at once: it gets a marker before the last one goes (keepdir.go).
//   - A change has succeeded if its answer has a result, or a HEAD shows it; never by a
//     status alone.
//   - Every answer is checked against what was asked, also where a condition
//     was sent with the request: servers that ignore Range or If-Match exist.
//   - A listing has at most two pages of the server's answer in memory, for each
//     directory that it is in where it goes from one to the other.
package objstore
