package gcsfs

import (
	"cmp"
	"encoding/json"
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

	ACL        []grant `json:"acl,omitempty"`
	CustomTime string  `json:"customTime,omitempty"`
}

type grant struct {
	Entity string `json:"entity"`
	Role   string `json:"role"`
}

// The metadata of a symbolic link: the target as gcsfuse stores it, and the flag by which gcloud, Storage Transfer
// Service and later versions of gcsfuse say that the bytes are the target.
const targetMetadata, linkMetadata = "gcsfuse_symlink_target", "goog-reserved-file-is-symlink"

const standard = "STANDARD"

// isCold reports whether a storage class bills a minimum duration.
func isCold(class string) bool {
	return class == "NEARLINE" || class == "COLDLINE" || class == "ARCHIVE"
}

func (o *object) described() objstore.Object {
	d := objstore.Object{Key: o.Name, ETag: o.Generation, Size: -1, Modified: o.Created}
	if o.Size != nil {
		d.Size = *o.Size
	}
	if o.Class != standard {
		d.Class = o.Class
	}
	d.Link = o.Metadata[targetMetadata]
	d.HoldsLink = d.Link == "" && (strings.EqualFold(o.Metadata[linkMetadata], "true") || objstore.IsLinkMode(o.Metadata["mode"]))
	return d
}

// content returns the fields that are headers, by their names.
func (o *object) content() map[string]*string {
	return map[string]*string{
		"Content-Type": &o.Type, "Content-Encoding": &o.Encoding, "Content-Language": &o.Language,
		"Content-Disposition": &o.Disposition, "Cache-Control": &o.CacheControl,
	}
}

// properties returns them as headers.
func (o *object) properties() http.Header {
	h := http.Header{"Last-Modified": {o.Created.UTC().Format(http.TimeFormat)}}
	set := func(name, value string) {
		if !httpguts.ValidHeaderFieldValue(value) {
			value = mime.BEncoding.Encode("UTF-8", value)
		}
		h.Set(name, value)
	}
	for name, field := range o.content() {
		if *field != "" {
			set(name, *field)
		}
	}
	if key, _, _ := strings.Cut(o.KMSKey, "/cryptoKeyVersions/"); key != "" {
		h.Set(objstore.KMSKeyHeader, key)
	}
	if d := o.described(); d.Class != "" {
		h.Set(objstore.ClassHeader, d.Class)
	}
	other := object{Class: o.Class, CustomTime: o.CustomTime, Metadata: make(map[string]string)}
	for name, value := range o.Metadata {
		if httpguts.ValidHeaderFieldName(name) {
			set(objstore.MetaPrefix+name, value)
		} else {
			other.Metadata[name] = value
		}
	}
	for name, part := range map[string]object{objstore.OtherHeader: other, objstore.ACLHeader: {ACL: o.ACL}} {
		text, _ := json.Marshal(part) //nolint:errchkjson // it was JSON
		h.Set(name, string(text))
	}
	return h
}

// newObject returns one with these properties. Those that only S3 knows are left out.
func newObject(key string, properties http.Header) (*object, error) {
	if properties.Get(objstore.TagsHeader) != "" {
		return nil, errs.Errorf(errs.Unsupported, "objects of Cloud Storage have no tags").WithHint("use metadata instead")
	}
	o := &object{Name: key, MD5: properties.Get("Content-Md5"), Metadata: make(map[string]string)}
	for _, name := range []string{objstore.OtherHeader, objstore.ACLHeader} {
		if err := json.Unmarshal([]byte(cmp.Or(properties.Get(name), "{}")), o); err != nil {
			return nil, errs.E(errs.Internal, "", "", err)
		}
	}
	if class := properties.Get(objstore.ClassHeader); class == standard || isCold(class) {
		o.Class = class
	}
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
