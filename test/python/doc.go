// Package python tests how the Python package is installed and upgraded, which takes Go and the
// repository's history. Its other tests are in sdk/python.
package python
