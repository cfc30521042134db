package supervisor

import (
	"bytes"
	"fmt"
	"io"
	"sync"
)

// maxLogLine is the length at which a line is broken, in bytes.
const maxLogLine = 64 << 10

// Output merges the logs of several processes into W, line by line.
type Output struct {
	W io.Writer

	mu sync.Mutex // held while writing to W
}

// For returns the writer of one process, which marks each line with its name. The writer is
// for one goroutine at a time.
func (o *Output) For(name string) io.Writer { return &prefixed{out: o, prefix: name} }

type prefixed struct {
	out    *Output
	prefix string
	part   []byte // an unfinished line
}

func (p *prefixed) Write(b []byte) (int, error) {
	p.part = append(p.part, b...)
	for {
		end := bytes.IndexByte(p.part, '\n')
		switch {
		case end >= 0:
		case len(p.part) >= maxLogLine:
			end = len(p.part)
		default:
			return len(b), nil
		}
		line, format := p.part[:end], "%s %s\n"
		if bytes.HasPrefix(line, []byte(`{"time":`)) { // a log in JSON gets the name as a field
			line, format = line[1:], "{\"instance\":%q,%s\n"
		}
		p.out.mu.Lock()
		_, err := fmt.Fprintf(p.out.W, format, p.prefix, line)
		p.out.mu.Unlock()
		p.part = p.part[min(end+1, len(p.part)):]
		if err != nil {
			return len(b), err
		}
	}
}
