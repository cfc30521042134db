package gcsfs

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
	"io"
	"net/http"
	"slices"
	"strings"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
)

// describe fills in the code and the message from the error document of either API.
func describe(r *objhttp.Refusal, document []byte) {
	var asJSON struct {
		Error struct {
			Message string `json:"message"`
			Errors  []struct {
				Reason string `json:"reason"`
			} `json:"errors"`
		} `json:"error"`
	}
	var asXML struct {
		Code    string `xml:"Code"`
		Message string `xml:"Message"`
		Details string `xml:"Details"`
	}
	if json.Unmarshal(document, &asJSON) == nil {
		if r.Message = asJSON.Error.Message; len(asJSON.Error.Errors) > 0 {
			r.Code = asJSON.Error.Errors[0].Reason
		}
	} else if xml.Unmarshal(document, &asXML) == nil {
		r.Code, r.Message = asXML.Code, cmp.Or(asXML.Details, asXML.Message)
	}
}

func refusalOf(response *http.Response, operation string) *objhttp.Refusal {
	r := &objhttp.Refusal{Status: response.StatusCode, Request: response.Header.Get("X-Guploader-Uploadid"), Header: response.Header}
	document, _ := io.ReadAll(io.LimitReader(response.Body, maxRefusal)) // without it, the status decides
	describe(r, document)
	missing := r.Status == http.StatusNotFound && r.Code+r.Message != "" // else it may be a proxy's
	switch {
	case missing && (r.Code == "NoSuchBucket" || strings.Contains(r.Message, "bucket does not exist") || operation == ufs.OpList || operation == ufs.OpPut):
		r.NoBucket, r.Hint = true, "the bucket does not exist: check its name"
	case missing:
		r.Kind = errs.NotFound
	default:
		explain(r, operation)
	}
	return r
}

func explain(r *objhttp.Refusal, operation string) {
	switch {
	case r.Code == "UserProjectMissing" || strings.Contains(r.Message, "equester pays"):
		r.Kind, r.Hint = errs.Permission, "set the option user_project to the project that pays"
	case r.Status == http.StatusBadRequest && strings.Contains(r.Message, "CRC32C"):
		r.Kind, r.Hint = errs.Unavailable, "the bytes did not reach the server as they were sent"
	case slices.Contains([]string{"rateLimitExceeded", "userRateLimitExceeded"}, r.Code):
		r.Kind = errs.Throttled
	case r.Status == http.StatusPreconditionFailed && !slices.Contains([]string{"", "conditionNotMet", "PreconditionFailed"}, r.Code):
		r.Kind = errs.Permission // a policy of the organization
	case r.Status == http.StatusGone: // a rewrite has to begin again
		r.Kind = errs.Unavailable
	case r.Status == http.StatusUnauthorized:
		r.Hint = "check the credentials, and the clock of this host"
	case r.Status == http.StatusForbidden && slices.Contains([]string{"", "forbidden", "insufficientPermissions", "AccessDenied"}, r.Code):
		r.Hint = "this needs the permission " + permissionFor(operation)
	}
}

func permissionFor(operation string) string {
	switch operation {
	case ufs.OpList:
		return "storage.objects.list, as in the role Storage Object Viewer"
	case ufs.OpGet, ufs.OpHead:
		return "storage.objects.get, as in the role Storage Object Viewer"
	case ufs.OpDelete:
		return "storage.objects.delete, as in the role Storage Object User"
	case "":
		return "storage.buckets.get"
	default:
		return "storage.objects.create, and storage.objects.delete to replace an object, as in the role Storage Object User"
	}
}
