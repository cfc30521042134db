package logging

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"strings"
	"time"
)

// LevelState is what ServeLevel answers.
type LevelState struct {
	Level string    `json:"level"`
	Until time.Time `json:"until,omitzero"` // zero unless the level is temporary
}

// ServeLevel answers with the level. A PUT first sets it, by the parameters "level" and,
// optionally, "for".
func (l *Log) ServeLevel(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPut {
		var level slog.Level
		var period time.Duration
		query := r.URL.Query()
		err := level.UnmarshalText([]byte(query.Get("level")))
		if err == nil && query.Has("for") {
			period, err = time.ParseDuration(query.Get("for"))
		}
		if err != nil || period < 0 {
			http.Error(w, "want level=debug, info, warn or error, and optionally a duration such as for=10m", http.StatusBadRequest)
			return
		}
		l.SetLevel(level, period)
		// The handler prints this whatever the level is now.
		change := slog.NewRecord(time.Now(), slog.LevelInfo, "the log level was changed", 0)
		change.Add("to", level, "for", period, "by", r.RemoteAddr)
		_ = l.logger.Handler().Handle(r.Context(), change) // a log that fails has nobody to tell
	}
	level, until := l.Level()
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(LevelState{strings.ToLower(level.String()), until}) // the caller has gone
}
