// Package opendir holds the open directories of a mount, and answers READDIR from their listings.
//
// Invariants:
//   - An open directory takes bounded memory, whatever its size, until it is handed over.
//   - A rewound directory is listed again by the masters.
package opendir
