package objstore

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"millrace/internal/ufskind"
	"millrace/ufs"
)

// tagTime starts the tags of objects without a strong ETag.
const tagTime = ufskind.WeakTag

// settleTime is how old an object without a strong ETag must be before its
// tag stands for its bytes: LastModified counts whole seconds.
const settleTime = 2 * time.Second

// Object is what an answer says of an object.
type Object struct {
	Key      string
	ETag     string // or whatever names its version, such as a generation
	Size     int64  // below 0: not said
	Modified time.Time
	Class    string // see ufs.Info
	Folder   bool   // it stands for the directory of its name

	Link      string // see ufs.Info
	HoldsLink bool   // its bytes are Link, which the store reads
}

// Info describes the object as the file at path, as seen at the time now. Its time is the same
// whatever told of it: listings of some servers have parts of a second, which the answer to a HEAD never has.
func (o *Object) Info(path string, now time.Time) ufs.Info {
	return ufs.Info{
		Path: path, Type: ufs.File, Size: o.Size, MTime: o.Modified.Truncate(time.Second),
		Tag: o.Tag(), Class: o.Class, Link: o.Link, Unsettled: o.unsettled(now),
	}
}

// Tag returns the version tag.
func (o *Object) Tag() string {
	if tag, ok := StrongTag(o.ETag); ok {
		return tag
	}
	return fmt.Sprintf("%s%d:%d", tagTime, o.Modified.Unix(), o.Size)
}

// unsettled reports whether the object may yet change under the same tag, as
// seen at the time now.
func (o *Object) unsettled(now time.Time) bool {
	_, strong := StrongTag(o.ETag)
	return !strong && now.Sub(o.Modified) <= settleTime
}

// StrongTag returns the tag of a strong ETag, which some servers send without
// its quotes. An ETag that would not survive as a header, or reads like a tag
// of time, is none.
func StrongTag(etag string) (string, bool) {
	if strings.HasPrefix(etag, "W/") {
		return "", false
	}
	if n := len(etag); n >= 2 && etag[0] == '"' && etag[n-1] == '"' {
		etag = etag[1 : n-1]
	}
	if etag == "" || strings.HasPrefix(etag, tagTime) {
		return "", false
	}
	for _, c := range []byte(etag) {
		if c <= ' ' || c == '"' || c >= 0x7f {
			return "", false
		}
	}
	return etag, true
}

// TagModified returns the time in a tag of time.
func TagModified(tag string) (time.Time, bool) {
	rest, ok := strings.CutPrefix(tag, tagTime)
	if !ok {
		return time.Time{}, false
	}
	seconds, _, _ := strings.Cut(rest, ":")
	n, err := strconv.ParseInt(seconds, 10, 64)
	if err != nil {
		return time.Time{}, false
	}
	return time.Unix(n, 0), true
}
