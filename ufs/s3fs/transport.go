package s3fs

import (
	"net/http"
	"slices"

	"millrace/ufs"
)

// operationOf returns what observers are told of a request.
func operationOf(req *http.Request) string {
	switch query := req.URL.Query(); {
	case req.Method == http.MethodHead, query.Has("tagging"):
		return ufs.OpHead
	case req.Method == http.MethodGet && slices.ContainsFunc([]string{"list-type", "uploads", "uploadId", "versions", "versioning"}, query.Has):
		return ufs.OpList
	case req.Method == http.MethodGet:
		return ufs.OpGet
	case req.Header.Get(copySourceHeader) != "":
		return ufs.OpCopy
	case req.Method == http.MethodPut:
		return ufs.OpPut
	case req.Method == http.MethodDelete && !query.Has("uploadId"), query.Has("delete"):
		return ufs.OpDelete
	default:
		return ufs.OpUpload
	}
}
