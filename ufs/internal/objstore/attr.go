package objstore

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"millrace/ufs"
)

// The metadata in which s3fs, geesefs and rclone keep attributes.
const (
	modeHeader  = MetaPrefix + "Mode"
	uidHeader   = MetaPrefix + "Uid"
	gidHeader   = MetaPrefix + "Gid"
	mtimeHeader = MetaPrefix + "Mtime"
	xattrHeader = MetaPrefix + "Xattr"
)

// addAttr puts the attributes of d into h, as far as they fit beside its ID. A user's own metadata of
// the same name, such as mode=train, stays.
func addAttr(h http.Header, d ufs.Draft, maxMetadata int) {
	set := func(name, value string) bool {
		before := h.Values(name)
		if name != xattrHeader && strings.Trim(h.Get(name), "-.0123456789") != "" {
			return false
		}
		h.Set(name, value)
		if metadataSize(h)+len(DraftHeader)+len(d.ID) <= maxMetadata {
			return true
		}
		if h.Del(name); name == xattrHeader && before != nil {
			h[name] = before
		}
		return false
	}
	if mode := d.Attr.Mode; mode != nil {
		// rclone reads octal digits. s3fs reads decimal ones, unless they begin with a zero.
		set(modeHeader, fmt.Sprintf("0%o", d.Type|*mode&0o7777))
	}
	if t := d.Attr.MTime; t != nil && (!d.KeepMTime || h.Get(mtimeHeader) == "") {
		set(mtimeHeader, unixSeconds(*t))
	}
	if uid := d.Attr.UID; uid != nil {
		set(uidHeader, strconv.FormatUint(uint64(*uid), 10))
	}
	if gid := d.Attr.GID; gid != nil {
		set(gidHeader, strconv.FormatUint(uint64(*gid), 10))
	}
	addXattrs(h, d, set)
}

func addXattrs(h http.Header, d ufs.Draft, set func(name, value string) bool) {
	kept := make(map[string][]byte)
	if !d.KeepXattrs {
		h.Del(xattrHeader)
	} else if text, err := url.PathUnescape(cmp.Or(h.Get(xattrHeader), "{}")); err != nil || json.Unmarshal([]byte(text), &kept) != nil || kept == nil {
		return // it means something else
	}
	for _, name := range slices.Sorted(maps.Keys(d.Attr.Xattrs)) {
		if kept[name] = d.Attr.Xattrs[name]; kept[name] == nil || !set(xattrHeader, encodeXattrs(kept)) {
			delete(kept, name)
		}
	}
}

// unixSeconds returns a time as a decimal fraction.
func unixSeconds(t time.Time) string {
	sign, seconds, ns := "", t.Unix(), t.Nanosecond()
	if ns == 0 {
		return strconv.FormatInt(seconds, 10)
	} else if seconds < 0 {
		sign, seconds, ns = "-", -seconds-1, int(time.Second)-ns
	}
	return fmt.Sprintf("%s%d.%09d", sign, seconds, ns)
}

// encodeXattrs returns a JSON object with the values in base64, encoded as in a URL.
func encodeXattrs(xattrs map[string][]byte) string {
	text, _ := json.Marshal(xattrs) //nolint:errchkjson // it takes all strings and bytes
	return strings.ReplaceAll(url.QueryEscape(string(text)), "+", "%20")
}
