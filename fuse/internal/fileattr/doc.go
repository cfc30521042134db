// Package fileattr translates between the cluster's attributes and the kernel's: modes and owners as the
// mount's options show them, inode numbers, extended attributes, and the origins of symbolic links.
//
// It calls nobody, and what it remembers is bounded.
package fileattr
