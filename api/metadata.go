package api

// WorkerRunKey is the key of an encoded WorkerRun in the metadata of a call.
const WorkerRunKey = "millrace-worker-run-bin"
