package gcsfs

import (
	"mime"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"millrace/internal/errs"
	"millrace/ufs/internal/objstore"
)

const anyType = "application/octet-stream"

// object is the resource of the JSON API.
type object struct {
	Name       string    `json:"name,omitempty"`
	Generation string    `json:"generation,omitempty"`
	Size       *int64    `json:"size,omitempty,string"`
	Created    time.Time `json:"timeCreated,omitzero"` // of the generation: "updated" also counts changes of metadata
	Class      string    `json:"storageClass,omitempty"`
	CRC32C     string    `json:"crc32c,omitempty"`
	KMSKey     string    `json:"kmsKeyName,omitempty"`
	MD5        string    `json:"md5Hash,omitempty"`

	Type         string            `json:"contentType,omitempty"`
	Encoding     string            `json:"contentEncoding,omitempty"`
	Language     string            `json:"contentLanguage,omitempty"`
	Disposition  string            `json:"contentDisposition,omitempty"`
	CacheControl string            `json:"cacheControl,omitempty"`
	Metadata     map[string]string `json:"metadata,omitempty"`
}

func (o *object) described() objstore.Object {
	d := objstore.Object{Key: o.Name, ETag: o.Generation, Size: -1, Modified: o.Created}
	if o.Size != nil {
		d.Size = *o.Size
	}
	if o.Class != "STANDARD" {
		d.Class = o.Class
	}
	return d
}

// content returns the fields that are headers, by their names.
func (o *object) content() map[string]*string {
	return map[string]*string{
		"Content-Type": &o.Type, "Content-Encoding": &o.Encoding, "Content-Language": &o.Language,
		"Content-Disposition": &o.Disposition, "Cache-Control": &o.CacheControl,
	}
}

// properties returns them as headers. Metadata whose name no header can have is left out.
func (o *object) properties() http.Header {
	h := http.Header{"Last-Modified": {o.Created.UTC().Format(http.TimeFormat)}}
	set := func(name, value string) {
		if !httpguts.ValidHeaderFieldValue(value) {
			value = mime.BEncoding.Encode("UTF-8", value)
		}
		if httpguts.ValidHeaderFieldName(name) {
			h.Set(name, value)
		}
	}
	for name, field := range o.content() {
		if *field != "" {
			set(name, *field)
		}
	}
	if key, _, _ := strings.Cut(o.KMSKey, "/cryptoKeyVersions/"); key != "" {
		h.Set(objstore.KMSKeyHeader, key)
	}
	for name, value := range o.Metadata {
		set(objstore.MetaPrefix+name, value)
	}
	return h
}

// newObject returns one with these properties, in the bucket's own storage class. Those that only S3 knows are left out.
func newObject(key string, properties http.Header) (*object, error) {
	if properties.Get(objstore.TagsHeader) != "" {
		return nil, errs.Errorf(errs.Unsupported, "objects of Cloud Storage have no tags").WithHint("use metadata instead")
	}
	o := &object{Name: key, MD5: properties.Get("Content-Md5"), Metadata: make(map[string]string)}
	for name, field := range o.content() {
		*field = properties.Get(name)
	}
	for name := range properties {
		if own, ok := strings.CutPrefix(name, objstore.MetaPrefix); ok {
			o.Metadata[strings.ToLower(own)] = properties.Get(name)
		}
	}
	if o.Type == "" {
		o.Type = anyType
	}
	if key := properties.Get(objstore.KMSKeyHeader); strings.HasPrefix(key, "projects/") {
		o.KMSKey = key
	}
	return o, nil
}

// keyAs returns a query that has the object's KMS key under a name, if there is one.
func (o *object) keyAs(name string) url.Values {
	if o.KMSKey == "" {
		return url.Values{}
	}
	return url.Values{name: {o.KMSKey}}
}
