// Package observe tests, with real processes, what an operator sees of Millrace: metrics
// with the dashboard and the alerts in a real Prometheus, traces at a collector, logs, and
// the commands top, trace, log-level and debug. It has only tests.
package observe
