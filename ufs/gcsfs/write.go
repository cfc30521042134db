package gcsfs

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"net/url"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// Abilities implements objstore.Bucket.
func (*bucket) Abilities(context.Context, objstore.Request) (objstore.Abilities, error) {
	can := objstore.Exact()
	can.NoPartCopy, can.Names = true, ufskind.GCS()
	return can, nil
}

// require adds the parameter of a condition to a query.
func require(query url.Values, name string, c objstore.Condition) url.Values {
	if c.Absent {
		query.Set(name, "0")
	} else if c.Tag != "" {
		query.Set(name, c.Tag)
	}
	return query
}

const ifGeneration = "ifGenerationMatch"

// Put implements objstore.Bucket.
func (b *bucket) Put(ctx context.Context, key string, source *io.SectionReader, properties http.Header, c objstore.Condition) (objstore.Written, error) {
	o, err := newObject(key, properties)
	if err != nil {
		return objstore.Written{}, err
	}
	made, h, err := b.put(ctx, o, source, c)
	return b.written(&made, h), err
}

func (b *bucket) put(ctx context.Context, o *object, source *io.SectionReader, c objstore.Condition) (made object, h http.Header, err error) {
	err = b.http.Attempt(ctx, func() (err error) {
		body := objhttp.NewBody(source)
		r, err := b.uploadOf(ctx, o, body, c)
		if err == nil {
			h, err = b.exchange(ctx, r, &made)
		}
		return body.End(err)
	})
	return made, h, err
}

func (b *bucket) written(o *object, h http.Header) objstore.Written {
	if o.Created.IsZero() {
		return objstore.Written{ETag: o.Generation, At: b.http.ServerTime(h)}
	}
	return objstore.Written{ETag: o.Generation, At: o.Created}
}

// uploadOf returns the request that has an object's resource and its bytes.
func (b *bucket) uploadOf(ctx context.Context, o *object, body *objhttp.Body, c objstore.Condition) (request, error) {
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	if err := body.Sum(ctx, sum); err != nil {
		return request{}, err
	}
	o.CRC32C = base64.StdEncoding.EncodeToString(sum.Sum(nil))
	resource, err := json.Marshal(o)
	boundary := rand.Text()
	head := fmt.Sprintf("--%s\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n%s\r\n--%[1]s\r\nContent-Type: %[3]s\r\n\r\n", boundary, resource, o.Type)
	tail := "\r\n--" + boundary + "--\r\n"
	query := require(o.keyAs("kmsKeyName"), ifGeneration, c)
	query.Set("uploadType", "multipart")
	return request{
		method: http.MethodPost, path: "/upload" + b.path() + "/o", query: query,
		header: http.Header{"Content-Type": {"multipart/related; boundary=" + boundary}}, operation: ufs.OpPut,
		body: io.MultiReader(strings.NewReader(head), body, strings.NewReader(tail)), length: int64(len(head)+len(tail)) + body.Size(),
	}, err
}

// Copy implements objstore.Bucket.
func (b *bucket) Copy(ctx context.Context, from, to string, properties http.Header, onFrom, onTo objstore.Condition) (objstore.Written, error) {
	o, err := newObject(to, properties)
	if err != nil {
		return objstore.Written{}, err
	}
	return b.rewrite(ctx, from, o, onFrom, onTo)
}

// rewrite takes several requests if the server has to move the bytes.
func (b *bucket) rewrite(ctx context.Context, from string, o *object, onFrom, onTo objstore.Condition) (objstore.Written, error) {
	r := request{
		method: http.MethodPost, path: b.pathOf(from) + "/rewriteTo/b/" + b.name + "/o/" + escape(o.Name), document: o, operation: ufs.OpCopy,
		query: require(require(o.keyAs("destinationKmsKeyName"), ifGeneration, onTo), "ifSourceGenerationMatch", onFrom),
	}
	for {
		var answer struct {
			Done     bool   `json:"done"`
			Token    string `json:"rewriteToken"`
			Resource object `json:"resource"`
		}
		h, err := b.call(ctx, b.http.Attempt, r, &answer)
		if err != nil || answer.Done || answer.Token == "" || answer.Token == r.query.Get("rewriteToken") {
			return b.written(&answer.Resource, h), err
		}
		r.query.Set("rewriteToken", answer.Token)
	}
}

// Delete implements objstore.Bucket.
func (b *bucket) Delete(ctx context.Context, key string, c objstore.Condition) error {
	var err error
	if c.Tag != folderTag {
		r := request{method: http.MethodDelete, path: b.pathOf(key), query: require(url.Values{}, ifGeneration, c), operation: ufs.OpDelete}
		_, err = b.call(ctx, b.http.Attempt, r, nil)
	}
	if strings.HasSuffix(key, "/") && (err == nil || errors.Is(err, errs.NotFound)) {
		err = cmp.Or(b.deleteFolder(ctx, key), err)
	}
	return err
}
