package score

// MiB is the unit of work that counts by its bytes. Any other unit counts operations.
const MiB = "MiB"

// The counters of a bucket. Without an access log, HEAD and PUT are among the other requests.
const (
	Gets     = "GET"
	Heads    = "HEAD"
	Lists    = "LIST"
	Puts     = "PUT" // of whole objects, without directory markers
	Others   = "other"
	Fetched  = "fetched_bytes"
	Uploaded = "uploaded_bytes"
)

// Usage is what one process has used.
type Usage struct {
	CPU     float64 `json:"cpu_seconds"`
	Written int64   `json:"written_bytes"`  // to disks, counted when it dirties a page
	Peak    int64   `json:"peak_rss_bytes"` // since its start
	// External says that it is no part of the measured system: a reader, or the S3 server.
	External bool `json:"external,omitempty"`
}

// Counters are what a system and its surroundings have used.
type Counters struct {
	MachineCPU float64 `json:"machine_cpu_seconds,omitempty"`

	Processes map[string]Usage `json:"processes,omitempty"`
	Sent      map[string]int64 `json:"sent_bytes,omitempty"` // by host
	Bucket    map[string]int64 `json:"bucket,omitempty"`
}

// Since returns the growth from earlier counters. A process that has ended meanwhile is left out.
func (c Counters) Since(before Counters) Counters {
	grown := Counters{Processes: map[string]Usage{}, Sent: growth(c.Sent, before.Sent), Bucket: growth(c.Bucket, before.Bucket)}
	grown.MachineCPU = c.MachineCPU - before.MachineCPU
	for name, u := range c.Processes {
		u.CPU -= before.Processes[name].CPU
		u.Written -= before.Processes[name].Written
		grown.Processes[name] = u
	}
	return grown
}

func growth(now, before map[string]int64) map[string]int64 {
	grown := map[string]int64{}
	for name, n := range now {
		grown[name] = n - before[name]
	}
	return grown
}

// Sample is one measurement. One without Seconds is a plain figure, such as a latency.
type Sample struct {
	Counters

	Amount  float64 `json:"amount"`
	Seconds float64 `json:"seconds,omitempty"`
}

// Requests returns the number of all requests to the bucket.
func (s Sample) Requests() int64 {
	return s.Bucket[Gets] + s.Bucket[Heads] + s.Bucket[Lists] + s.Bucket[Puts] + s.Bucket[Others]
}

// system returns the sum over the processes of the measured system.
func (s Sample) system() (sum Usage) {
	for _, u := range s.Processes {
		if !u.External {
			sum.CPU, sum.Written, sum.Peak = sum.CPU+u.CPU, sum.Written+u.Written, sum.Peak+u.Peak
		}
	}
	return sum
}

func (s Sample) amount() float64  { return s.Amount }
func (s Sample) seconds() float64 { return s.Seconds }
func (s Sample) rate() float64    { return s.Amount / s.Seconds }
func (s Sample) cpu() float64     { return s.system().CPU }
func (s Sample) written() float64 { return mib(s.system().Written) }
func (s Sample) peak() float64    { return mib(s.system().Peak) }

// machineCPU is that of the whole machine. The kernel's figure is a sample, which may miss short work
// that the processes' own clocks have counted.
func (s Sample) machineCPU() float64 { return max(s.MachineCPU, s.processesCPU()) }

func (s Sample) processesCPU() (sum float64) {
	for _, u := range s.Processes {
		sum += u.CPU
	}
	return sum
}

func (s Sample) sent() (sum float64) {
	for _, n := range s.Sent {
		sum += mib(n)
	}
	return sum
}

func mib(n int64) float64 { return float64(n) / (1 << 20) }
