package api

// Keys in the metadata of a call.
const (
	// WorkerRunKey has an encoded WorkerRun.
	WorkerRunKey = "millrace-worker-run-bin"
	// CallKey has the ID by which ProgressService knows the call.
	CallKey = "millrace-call"
	// ProgressKey has the last CallProgress of such a call, encoded, in its trailer.
	ProgressKey = "millrace-progress-bin"
)
