package azurefs

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"millrace/internal/errs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// The metadata by which Hadoop, blobfuse and azcopy make an empty blob a directory, and the bytes of a blob the target of a link.
const folderMetadata, linkMetadata = "hdi_isfolder", "is_symlink"

// The kinds of an account's namespace.
const (
	unknown int32 = iota
	flat
	hierarchical
)

func isSet(metadata map[string]*string, flag string) bool {
	return strings.EqualFold(metadataValue(metadata, flag), "true")
}

// holdsLink also knows the links of write-back, so that credentials which may not read its index see them.
func holdsLink(metadata map[string]*string) bool {
	return isSet(metadata, linkMetadata) || objstore.IsLinkMode(metadataValue(metadata, "mode"))
}

func metadataValue(metadata map[string]*string, key string) string {
	for name, v := range metadata {
		if strings.EqualFold(name, key) {
			return value(v)
		}
	}
	return ""
}

// isHierarchical asks until it knows. An account of which nothing tells counts as flat for one call.
func (b *bucket) isHierarchical(ctx context.Context) (bool, error) {
	kind := b.namespace.Load()
	if kind != unknown {
		return kind == hierarchical, nil
	}
	info, _, err := call(ctx, b.http.Retry, nil, func(ctx context.Context) (container.GetAccountInfoResponse, error) { //nolint:bodyclose // the SDK has
		return b.container.GetAccountInfo(ctx, nil)
	})
	switch {
	case isRefusal(err): // the data roles and a SAS for a directory may not ask
		kind, err = b.kindByListing(ctx)
	case value(info.IsHierarchicalNamespaceEnabled):
		kind = hierarchical
	case err == nil:
		kind = flat
	}
	b.namespace.CompareAndSwap(unknown, kind)
	return b.namespace.Load() == hierarchical, err
}

// isRefusal reports whether the server has said that it will not answer this request.
func isRefusal(err error) bool {
	_, answered := errors.AsType[*objhttp.Refusal](err)
	return answered && slices.Contains([]errs.Kind{errs.Permission, errs.Invalid, errs.Unsupported}, errs.KindOf(err))
}

// kindByListing needs only the right to list the store. A hierarchical account gives each blob a resource type, and only
// it takes the request for their permissions.
func (b *bucket) kindByListing(ctx context.Context) (int32, error) {
	options := container.ListBlobsHierarchyOptions{Prefix: optional(b.Prefix), MaxResults: new(int32(1))}
	got, err := b.listBlobs(ctx, options, false)
	if err == nil && len(got.entries) > 0 {
		return flat, nil // unless listBlobs has seen otherwise
	} else if err == nil || isRefusal(err) { // an ACL may close a directory below
		options.Include.Permissions = true
		_, err = b.listBlobs(ctx, options, true)
	}
	switch {
	case err == nil:
		return hierarchical, nil
	case !isRefusal(err):
		return unknown, err
	case errors.Is(err, errs.Invalid):
		return flat, nil
	default:
		return unknown, nil
	}
}

// nameOf returns the name of the blob of a key. A hierarchical account has no name that ends in a slash.
func (b *bucket) nameOf(ctx context.Context, key string) (string, error) {
	if strings.Contains(key, `\`) || strings.HasSuffix(key, ".") {
		return "", errs.Errorf(errs.NotFound, "Azure would take this name for another one")
	}
	dir, isMark := strings.CutSuffix(key, "/")
	if !isMark {
		return key, nil
	}
	if is, err := b.isHierarchical(ctx); !is {
		return key, err
	}
	return dir, nil
}

// addFolder shows the folder of an empty directory as its mark.
func (b *bucket) addFolder(ctx context.Context, q objstore.Query, p *objstore.Page) error {
	if !p.IsEmptyDir(q) || q.Any && p.Order != objstore.TreeOrder {
		return nil
	}
	head, err := b.Head(ctx, strings.TrimSuffix(q.Prefix, "/"), objstore.HeadOptions{})
	if errors.Is(err, errs.NotFound) || errors.Is(err, errs.Permission) {
		return nil
	} else if head.Folder {
		p.Objects = []objstore.Object{{Key: q.Prefix, ETag: head.ETag, Modified: head.Modified}}
	}
	return err
}
