package azurefs

import (
	"context"
	"errors"
	"maps"
	"net/http"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

const copySourceHeader = "X-Ms-Copy-Source"

// connect returns a client of the SDK that makes single attempts.
func (b *bucket) connect() (*container.Client, error) {
	options := &container.ClientOptions{
		Transport: transport{b}, Retry: policy.RetryOptions{MaxRetries: -1},
		Telemetry: policy.TelemetryOptions{ApplicationID: "millrace"}, PerCallPolicies: []policy.Policy{transport{b}.policy()},
	}
	if b.access.signer != nil {
		return container.NewClientWithSharedKeyCredential(b.Endpoint+"/"+b.name, b.access.signer, options)
	}
	return container.NewClientWithNoCredential(b.Endpoint+"/"+b.name, options)
}

func (b *bucket) blob(key string) *blockblob.Client { return b.container.NewBlockBlobClient(key) }

// exchange is what passes the SDK's types: the headers of a request, and its response.
type exchange struct {
	header   http.Header
	response *http.Response
	// rewrite, unless it is nil, makes another request of the SDK's before that is signed.
	rewrite func(*http.Request)
}

type exchangeKey struct{}

type policyFunc func(*policy.Request) (*http.Response, error)

func (f policyFunc) Do(req *policy.Request) (*http.Response, error) { return f(req) }

// transport is below the SDK, and its policy above the SDK's signature.
type transport struct{ *bucket }

func (t transport) Do(req *http.Request) (*http.Response, error) {
	req, err := t.access.authorize(req)
	if err != nil {
		return nil, err
	}
	return t.http.Do(req)
}

func (t transport) policy() policyFunc {
	return func(req *policy.Request) (*http.Response, error) {
		x, _ := req.Raw().Context().Value(exchangeKey{}).(*exchange)
		header := req.Raw().Header
		maps.DeleteFunc(header, func(name string, _ []string) bool { return x.header.Get(name) != "" }) // the SDK's are in lower case
		maps.Copy(header, x.header)
		if sum, ok := header["Content-Md5"]; ok { // the signer knows only one spelling
			delete(header, "Content-Md5")
			header["Content-MD5"] = sum
		}
		if x.rewrite != nil {
			x.rewrite(req.Raw())
		}
		t.access.renewKey()
		response, err := req.Next()
		if x.response = response; x.rewrite != nil && err == nil && response.StatusCode == http.StatusCreated {
			response.StatusCode = http.StatusOK // which the SDK expects of its own request
		}
		return response, err
	}
}

// call makes a request of the SDK with further headers, and returns the response.
func call[T any](ctx context.Context, try objhttp.Attempts, header http.Header, request func(context.Context) (T, error)) (T, *http.Response, error) {
	x := &exchange{header: header}
	result, err := send(ctx, try, x, request)
	return result, x.response, err
}

func send[T any](ctx context.Context, try objhttp.Attempts, x *exchange, request func(context.Context) (T, error)) (result T, err error) {
	err = try(ctx, func() (err error) {
		result, err = request(context.WithValue(ctx, exchangeKey{}, x))
		if refused, ok := errors.AsType[*azcore.ResponseError](err); ok {
			return refusalOf(refused)
		}
		return err
	})
	return result, err
}

// change is call for a request that writes a blob.
func change[T any](ctx context.Context, b *bucket, header http.Header, request func(context.Context) (T, error)) (objstore.Written, error) {
	_, response, err := call(ctx, b.http.Attempt, header, request) //nolint:bodyclose // the SDK has
	if err != nil {
		return objstore.Written{}, err
	}
	return b.written(response), nil
}

func (b *bucket) written(response *http.Response) objstore.Written {
	return objstore.Written{ETag: response.Header.Get("ETag"), At: b.http.ServerTime(response.Header)}
}

func operationOf(req *http.Request) string {
	switch component := req.URL.Query().Get("comp"); {
	case req.Method == http.MethodGet && component == "list":
		return ufs.OpList
	case req.Method == http.MethodGet && component == "":
		return ufs.OpGet
	case req.Method == http.MethodGet, req.Method == http.MethodHead:
		return ufs.OpHead
	case req.Method == http.MethodDelete:
		return ufs.OpDelete
	case req.Header.Get(copySourceHeader) != "", req.Header.Get(renameSourceHeader) != "":
		return ufs.OpCopy
	case component == "blocklist":
		return ufs.OpUpload
	default:
		return ufs.OpPut
	}
}
