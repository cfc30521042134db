package health

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"millrace/internal/daemon"
)

// Tickets are refused from a clock skew of clockLimit on. A skew of clockWarn already shows that
// a host's time is wrong.
const (
	clockLimit = 5 * time.Minute
	clockWarn  = 10 * time.Second
)

// checkClock compares this host's clock with that of an HTTP server, which
// tells its time in whole seconds. A server that does not answer is no finding:
// most listen on loopback alone.
func (e *checker) checkClock(ctx context.Context, check, address string) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/healthz", http.NoBody)
	if err != nil {
		return
	}
	before := time.Now()
	resp, err := daemon.OpsClient(e.Client.Security).Do(req)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	there, err := http.ParseTime(resp.Header.Get("Date"))
	if err != nil {
		return
	}
	skew := clockSkew(there, before, time.Now())
	detail := strconv.FormatFloat(skew.Seconds(), 'f', 0, 64) + " s ahead of this host's"
	if skew < 0 {
		detail = strconv.FormatFloat(-skew.Seconds(), 'f', 0, 64) + " s behind this host's"
	}
	const advice = "run an NTP client, such as chrony, on both hosts"
	switch {
	case skew.Abs() >= clockLimit:
		e.Problem(check, detail+": tickets are refused", advice)
	case skew.Abs() >= clockWarn:
		e.Warn(check, detail, advice)
	default:
		e.OK(check, "as this host's")
	}
}

// clockSkew is how far a clock that tells whole seconds is surely ahead of
// ours, or behind it if negative, when it was asked between before and after.
func clockSkew(there, before, after time.Time) time.Duration {
	switch {
	case there.After(after):
		return there.Sub(after)
	case there.Add(time.Second).Before(before):
		return there.Add(time.Second).Sub(before)
	default:
		return 0
	}
}
