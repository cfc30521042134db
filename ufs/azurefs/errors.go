package azurefs

import (
	"net/http"
	"regexp"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/runtime"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

const leftBlocksHint = "interrupted uploads have left blocks under this name: write a small file to it, or wait a week"

// messageOf returns the first line of the message in an error document. The others have the request's signature.
func messageOf(response *http.Response) string {
	document, _ := runtime.Payload(response) // without it, the code says enough
	if found := regexp.MustCompile(`(?:<Message>|"message":")([^<\n\\]{1,500})`).FindSubmatch(document); found != nil {
		return strings.TrimSpace(string(found[1]))
	}
	return ""
}

func refusalOf(e *azcore.ResponseError) error {
	response := e.RawResponse
	r := &objhttp.Refusal{Status: e.StatusCode, Code: e.ErrorCode, Message: messageOf(response), Request: response.Header.Get("X-Ms-Request-Id"), Header: response.Header}
	switch r.Code {
	case "BlobNotFound", "PathNotFound", "SourcePathNotFound":
		r.Kind = errs.NotFound
	case "ContainerNotFound", "ContainerBeingDeleted", "FilesystemNotFound":
		r.NoBucket, r.Hint = true, "the container does not exist: check its name and the account"
	case "BlobAlreadyExists", "PathAlreadyExists", "SourceConditionNotMet":
		r.Kind = errs.Stale
	case "InvalidBlockList", "InvalidBlobOrBlock": // another writer has committed its blocks, or has left some since Begin
		return objstore.UploadLost(r)
	case "CannotVerifyCopySource": // the status is that of reading it
		if r.Status/100 == 4 && r.Status != http.StatusPreconditionFailed { // as behind the account's firewall; a read tells more
			r.Kind = errs.Unsupported
		}
	case "BlockCountExceedsLimit":
		r.Kind, r.Hint = errs.Invalid, leftBlocksHint
	case "PathConflict", "InvalidDestinationPath":
		r.Kind = errs.NotDir
	case "Md5Mismatch":
		r.Kind, r.Hint = errs.Unavailable, "the bytes did not reach the server as they were sent"
	case "BlobArchived", "BlobBeingRehydrated":
		r.Kind, r.Hint = errs.Archived, "the blob is archived: rehydrate it first"
	case "DirectoryIsNotEmpty", "DirectoryNotEmpty":
		r.Kind = errs.NotEmpty
	case "LeaseIdMissing", "BlobImmutableDueToPolicy", "BlobImmutableDueToLegalHold", "SnapshotsPresent":
		r.Kind, r.Hint = errs.Permission, "a lease, a policy or snapshots protect the blob"
	case "InvalidBlobType":
		r.Kind, r.Hint = errs.Unsupported, "Millrace writes only block blobs: remove the blob first"
	default:
		explainAccess(r, response.Request)
	}
	return r
}

func explainAccess(r *objhttp.Refusal, req *http.Request) {
	switch r.Code {
	case "AuthenticationFailed", "InvalidAuthenticationInfo":
		r.Hint = "check the account key, that the SAS has not expired, the tenant, and the clock of this host"
	case "AuthorizationFailure":
		r.Hint = "does the account's firewall admit this host? " + permissionFor(req)
	case "ResourceNotFound", "PublicAccessNotPermitted", "NoAuthenticationInformation":
		r.Kind, r.Hint = errs.Permission, "the container is not public, or does not exist"
	default:
		if r.Status == http.StatusForbidden {
			r.Hint = permissionFor(req)
		}
	}
}

// permissionFor says what a request needs.
func permissionFor(req *http.Request) string {
	role, letter := "Contributor", "w"
	switch op := operationOf(req); {
	case req.URL.Query().Get("comp") == "tags" || req.Header.Get(tagsHeader) != "":
		role, letter = "Owner", "t"
	case req.Header.Get(aclHeader) != "":
		letter = "p"
	case req.Header.Get(renameSourceHeader) != "":
		letter = "m"
	case op == ufs.OpList:
		role, letter = "Reader", "l"
	case op == ufs.OpGet || op == ufs.OpHead:
		role, letter = "Reader", "r"
	case op == ufs.OpDelete:
		letter = "d"
	}
	return "this needs the role Storage Blob Data " + role + ", or the permission " + letter + " in a SAS"
}
