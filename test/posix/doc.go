// Package posix runs two suites of other projects on a writable mount of each kind of
// under-store: fsx, which compares random reads, writes and truncations with a model, and
// pjdfstest, which holds system calls against POSIX. known.txt lists what fails there, and why.
//
// `make test-posix` builds them and runs this. It needs root, Rust's cargo, libacl's headers
// and what the tests of HDFS need, and is too long for `make test`.
package posix
