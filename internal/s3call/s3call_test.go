package s3call

import (
	"testing"

	"millrace/internal/errs"
)

func TestCheck(t *testing.T) {
	type texts = map[string]string
	upload := texts{"uploadId": "u"}
	for name, c := range map[string]struct {
		r    Request
		want errs.Kind
	}{
		"an abort":                       {Request{Op: AbortUpload, Query: upload}, errs.Unknown},
		"a copy":                         {Request{Op: CopyObject, Source: "/a", Header: texts{"x-amz-copy-source-if-match": "e"}}, errs.Unknown},
		"another operation":              {Request{Op: "GetObject"}, errs.Unsupported},
		"an abort that would delete":     {Request{Op: AbortUpload, Query: texts{"uploadId": ""}}, errs.Invalid},
		"a part that would be a PUT":     {Request{Op: UploadPart, Query: upload}, errs.Invalid},
		"a copy that would be a PUT":     {Request{Op: CopyObject}, errs.Invalid},
		"a source in a header":           {Request{Op: CopyObject, Source: "/a", Header: texts{"x-amz-copy-source": "other/secret"}}, errs.Invalid},
		"a marker that would be a copy":  {Request{Op: PutMarker, Source: "/a"}, errs.Invalid},
		"a marker with bytes":            {Request{Op: PutMarker, Body: []byte("x")}, errs.Invalid},
		"the deletion of an old version": {Request{Op: DeleteMarker, Query: texts{"versionId": "v"}}, errs.Invalid},
		"another subresource":            {Request{Op: PutTagging, Query: texts{"acl": ""}}, errs.Invalid},
		"a prefix that leads up":         {Request{Op: ListVersions, Query: texts{"prefix": "../other/"}}, errs.Invalid},
		"an ACL":                         {Request{Op: CreateUpload, Header: texts{"x-amz-acl": "public-read"}}, errs.Invalid},
		"a client's own key":             {Request{Op: CreateUpload, Header: texts{"x-amz-server-side-encryption-customer-key": "k"}}, errs.Invalid},
	} {
		if err := c.r.Check(); errs.KindOf(err) != c.want || (err == nil) != (c.want == errs.Unknown) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
