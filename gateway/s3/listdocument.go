package s3

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"strconv"
)

// timeFormat is how S3 writes times into documents.
const timeFormat = "2006-01-02T15:04:05.000Z"

// document returns the page as XML.
func (l *lister) document(bucket string) []byte {
	q := l.q
	var b bytes.Buffer
	b.Grow(512 + 300*len(l.names))
	root := "ListBucketResult"
	if q.versions {
		root = "ListVersionsResult"
	}
	b.WriteString(xml.Header + "<" + root + xmlns + ">")
	element(&b, "Name", bucket)
	element(&b, "Prefix", q.text(q.prefix))
	if q.delimiter != "" {
		element(&b, "Delimiter", q.text(q.delimiter))
	}
	element(&b, "MaxKeys", strconv.Itoa(q.limit))
	if q.escape {
		element(&b, "EncodingType", "url")
	}
	element(&b, "IsTruncated", strconv.FormatBool(l.truncated))
	l.position(&b)
	for i := range l.names {
		if l.names[i].entry != nil {
			l.contents(&b, &l.names[i])
		}
	}
	for i := range l.names {
		if l.names[i].entry == nil {
			group(&b, "CommonPrefixes", detail{"Prefix", q.text(l.names[i].name)})
		}
	}
	b.WriteString("</" + root + ">")
	return b.Bytes()
}

// position says where the page begins and how to get the next one.
func (l *lister) position(b *bytes.Buffer) {
	q := l.q
	if !q.v2 {
		marker := "Marker"
		if q.versions {
			marker = "KeyMarker"
		}
		element(b, marker, q.text(q.after))
		if l.truncated {
			element(b, "Next"+marker, q.text(l.last))
		}
		return
	}
	element(b, "KeyCount", strconv.Itoa(len(l.names)))
	if q.token != "" {
		element(b, "ContinuationToken", q.token)
	}
	if q.startAfter != "" {
		element(b, "StartAfter", q.text(q.startAfter))
	}
	if l.truncated {
		element(b, "NextContinuationToken", token(l.last))
	}
}

func (l *lister) contents(b *bytes.Buffer, n *listed) {
	v := versionOf(n.entry)
	open, end := "<Contents>", "</Contents>"
	if l.q.versions {
		open, end = "<Version><VersionId>"+nullVersion+"</VersionId><IsLatest>true</IsLatest>", "</Version>"
	}
	b.WriteString(open)
	element(b, "Key", l.q.text(n.name))
	elements(b, timed("LastModified", v.modified))
	element(b, "ETag", v.etag)
	element(b, "Size", strconv.FormatInt(v.size, 10))
	if l.q.owner {
		group(b, "Owner", detail{"ID", ownerID})
	}
	element(b, "StorageClass", cmp.Or(n.entry.StorageClass, standardClass))
	b.WriteString(end)
}

// text returns what stands for a name in the document.
func (q *listQuery) text(name string) string {
	if !q.escape {
		return name
	}
	return encode(name, true)
}
