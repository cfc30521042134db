package local

import (
	"encoding/base64"
	"encoding/json"
	"strconv"
	"strings"
	"unicode/utf8"

	"millrace/client"
)

// Answers are appended to the connection's buffer field by field. For a batch that is fully
// cached on this host, encoding by reflection would be much of the work.

const hexDigits = "0123456789abcdef"

// appendString appends s as a JSON string. Invalid UTF-8 is replaced.
func appendString(b []byte, s string) []byte {
	if !utf8.ValidString(s) {
		s = strings.ToValidUTF8(s, "\ufffd")
	}
	b = append(b, '"')
	start := 0
	for i := range len(s) {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		b = append(b, s[start:i]...)
		start = i + 1
		if c < ' ' {
			b = append(b, '\\', 'u', '0', '0', hexDigits[c>>4], hexDigits[c&15])
		} else {
			b = append(b, '\\', c)
		}
	}
	b = append(b, s[start:]...)
	return append(b, '"')
}

// appendName appends a name, which may be any bytes.
func appendName(b []byte, s string) []byte {
	if utf8.ValidString(s) {
		return appendString(b, s)
	}
	b = append(b, `{"b64":"`...)
	b = base64.StdEncoding.AppendEncode(b, []byte(s))
	return append(b, `"}`...)
}

// appendInt appends a field that is not an object's first one.
func appendInt(b []byte, field string, v int64) []byte {
	b = append(b, ',', '"')
	b = append(b, field...)
	b = append(b, '"', ':')
	return strconv.AppendInt(b, v, 10)
}

// carried says what entries carry beside the attributes.
type carried struct{ ticket, cached bool }

// appendEntry appends an entry as an object.
func appendEntry(b []byte, e *client.Entry, with carried) ([]byte, error) {
	b = append(b, `{"path":`...)
	b = appendName(b, e.Path)
	if e.Dir {
		b = append(b, `,"type":"dir"`...)
	} else {
		b = append(b, `,"type":"file"`...)
	}
	b = appendInt(b, "size", e.Size)
	if !e.MTime.IsZero() {
		b = appendInt(b, "mtime", e.MTime.UnixNano())
	}
	if !e.Dir {
		b = append(b, `,"version":`...)
		b = appendString(b, e.Tag)
	}
	if with.ticket && e.Ticket != nil {
		b = append(b, `,"id":"`...)
		b = append(b, e.FileID.String()...)
		b = append(b, `","ticket":"`...)
		var err error
		if b, err = appendTicket(b, e); err != nil {
			return b, err
		}
		b = append(b, '"')
	}
	if with.cached {
		b = appendInt(b, "cached", e.CachedBytes)
	}
	return append(b, '}'), nil
}

// appendError appends the object that replaces a result, or an item, that has failed.
func appendError(b []byte, err error) []byte {
	b = append(b, `{"error":{"kind":"`...)
	b = append(b, kindOf(err)...)
	b = append(b, `","message":`...)
	b = appendString(b, err.Error())
	return append(b, "}}"...)
}

// appendJSON encodes by reflection, for answers that are not on the hot path.
func appendJSON(b []byte, v any) ([]byte, error) {
	text, err := json.Marshal(v)
	return append(b, text...), err
}
