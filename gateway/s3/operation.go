package s3

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// operation names what a request asks for, as metrics and logs show it.
type operation string

const (
	opListBuckets  operation = "ListBuckets"
	opHeadBucket   operation = "HeadBucket"
	opLocation     operation = "GetBucketLocation"
	opList         operation = "ListObjects"
	opListV2       operation = "ListObjectsV2"
	opGetObject    operation = "GetObject"
	opHeadObject   operation = "HeadObject"
	opAttributes   operation = "GetObjectAttributes"
	opGetTagging   operation = "GetObjectTagging"
	opVersioning   operation = "GetBucketVersioning"
	opListVersions operation = "ListObjectVersions"
	opOther        operation = "Other" // a read that the gateway does not support

	opPutObject     operation = "PutObject"
	opCopyObject    operation = "CopyObject"
	opDeleteObject  operation = "DeleteObject"
	opDeleteObjects operation = "DeleteObjects"
	opCreateUpload  operation = "CreateMultipartUpload"
	opUploadPart    operation = "UploadPart"
	opCopyPart      operation = "UploadPartCopy"
	opComplete      operation = "CompleteMultipartUpload"
	opAbortUpload   operation = "AbortMultipartUpload"
	opListParts     operation = "ListParts"
	opListUploads   operation = "ListMultipartUploads"
	opCreateBucket  operation = "CreateBucket"
	opPutTagging    operation = "PutObjectTagging"
	opDeleteTagging operation = "DeleteObjectTagging"
	opWrite         operation = "Write" // a write that it does not support
)

// movesBytes reports whether an operation takes as long as its object is large.
func (op operation) movesBytes() bool {
	return op == opGetObject || op == opPutObject || op == opCopyObject || op == opUploadPart || op == opCopyPart || op == opComplete
}

// isSubresource reports whether a parameter makes a GET or HEAD ask for something other than an
// object or a listing.
func isSubresource(name string) bool {
	switch name {
	case "accelerate", "acl", "analytics", "attributes", "cors", "encryption", "intelligent-tiering", "inventory",
		"legal-hold", "lifecycle", "logging", "metadataConfiguration", "metadataTable", "metrics", "notification",
		"object-lock", "ownershipControls", "policy", "policyStatus", "publicAccessBlock", "replication",
		"requestPayment", "retention", "session", "tagging", "torrent", "uploadId", "uploads", "versioning",
		"versions", "website":
		return true
	default:
		return false
	}
}

// target is what a request names.
type target struct {
	op          operation
	bucket, key string
	query       url.Values
	inHost      bool // the bucket is named by the host
}

// parseTarget finds out what a request asks for. bucketHost is the bucket of a
// virtual-hosted-style request, or empty.
func parseTarget(r *http.Request, bucketHost string) (target, error) {
	method, u := r.Method, r.URL
	t := target{inHost: bucketHost != ""}
	// The path is taken byte by byte: "//", "." and ".." are parts of keys.
	rest := strings.TrimPrefix(u.Path, "/")
	if t.bucket = bucketHost; bucketHost == "" {
		t.bucket, rest, _ = strings.Cut(rest, "/")
	}
	t.key = rest
	t.op = opOther
	if u.RawQuery != "" {
		var err error
		if t.query, err = url.ParseQuery(u.RawQuery); err != nil {
			return t, invalid(codeInvalidArg, "The query of the URL cannot be parsed.")
		}
	}
	switch method {
	case http.MethodHead:
	case http.MethodGet:
		t.op = subresourceOperation(&t)
	case http.MethodPost:
		if !t.query.Has("select") {
			t.op = writeOperation(r, &t)
		}
		return t, nil
	case http.MethodPut, http.MethodDelete, http.MethodPatch:
		t.op = writeOperation(r, &t)
		return t, nil
	default:
		return t, &apiError{status: http.StatusMethodNotAllowed, code: "MethodNotAllowed", message: "The method " + headerText(method) + " is not allowed against this resource."}
	}
	for name := range t.query {
		if isSubresource(name) {
			return t, nil
		}
	}
	t.op = readOperation(method, &t)
	return t, nil
}

// subresourceOperation returns what a GET of a subresource asks for.
func subresourceOperation(t *target) operation {
	switch has := t.query.Has; {
	case t.key != "" && has("uploadId"):
		return opListParts
	case t.key != "" && has("tagging"):
		return opGetTagging
	case t.key != "" && has("attributes"):
		return opAttributes
	case t.key != "":
		return opOther
	case has("uploads"):
		return opListUploads
	case has("versioning"):
		return opVersioning
	case has("versions"):
		return opListVersions
	default:
		return opOther
	}
}

// writeOperation knows a write by its whole form: a PUT with an unknown parameter, such as that
// of a newer subresource, must not be taken for one that replaces the object.
func writeOperation(r *http.Request, t *target) operation {
	_, copies := r.Header[headerSource]
	var names []string
	for name := range t.query {
		copies = copies || strings.EqualFold(name, headerSource)
		if !strings.HasPrefix(strings.ToLower(name), "x-") && !isSignatureV2Parameter(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	form := r.Method
	if copies && form == http.MethodPut {
		form = "COPY"
	}
	if t.key == "" {
		form += " bucket"
	}
	return cmp.Or(map[string]operation{
		"PUT?":                     opPutObject,
		"COPY?":                    opCopyObject,
		"DELETE?":                  opDeleteObject,
		"DELETE?versionId":         opDeleteObject,
		"POST bucket?delete":       opDeleteObjects,
		"POST?uploads":             opCreateUpload,
		"PUT?partNumber&uploadId":  opUploadPart,
		"COPY?partNumber&uploadId": opCopyPart,
		"POST?uploadId":            opComplete,
		"DELETE?uploadId":          opAbortUpload,
		"PUT?tagging":              opPutTagging,
		"DELETE?tagging":           opDeleteTagging,
		"PUT bucket?":              opCreateBucket,
	}[form+"?"+strings.Join(names, "&")], opWrite)
}

func readOperation(method string, t *target) operation {
	head := method == http.MethodHead
	switch {
	case t.bucket == "" && t.key == "":
		return opListBuckets
	case t.key != "" && head:
		return opHeadObject
	case t.key != "":
		return opGetObject
	case head:
		return opHeadBucket
	case t.query.Has("location"):
		return opLocation
	case t.query.Get("list-type") == "2":
		return opListV2
	default:
		return opList
	}
}
