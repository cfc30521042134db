// Package setup proves the section "Three hosts" of docs/operating.md, and of docs/by-hand.md: a test does
// on three hosts, which are namespaces, what the section says, in its order and with
// its own words, and then reads files on all of them.
//
// A step of the section is an indented block. The paragraph before it says where it
// belongs: to the hosts whose addresses it names, to "one of the hosts", or else to
// each. Where it ends with the name of a file, as in `/etc/millrace.toml`: the block
// is what the file holds, or the lines that are added to /etc/fstab; elsewhere it is
// what root types. The section prints the first host's configuration only; the test
// derives the other two as the section describes.
package setup
