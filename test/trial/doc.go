// Package trial has the parts of command chaos that know no
// cluster: a log that tells what happens
// and counts it, randomness that a seed repeats, and the ways of an S3 server to
// fail.
package trial
