package azurefs

import (
	"context"
	"errors"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"millrace/internal/errs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// folderMetadata makes an empty blob a directory.
const folderMetadata = "hdi_isfolder"

// The kinds of an account's namespace.
const (
	unknown int32 = iota
	flat
	hierarchical
)

func isFolder(metadata map[string]*string, size int64) bool {
	for name, v := range metadata {
		if strings.EqualFold(name, folderMetadata) {
			return size <= 0 && strings.EqualFold(value(v), "true")
		}
	}
	return false
}

// isHierarchical asks the account once. One that does not tell counts as flat, until Head sees otherwise.
func (b *bucket) isHierarchical(ctx context.Context) (bool, error) {
	if known := b.namespace.Load(); known != unknown {
		return known == hierarchical, nil
	}
	_, response, err := call(ctx, b.http.Retry, nil, func(ctx context.Context) (container.GetAccountInfoResponse, error) { //nolint:bodyclose // the SDK has
		return b.container.GetAccountInfo(ctx, nil)
	})
	switch errs.KindOf(err) {
	case errs.Unknown:
		if strings.EqualFold(response.Header.Get("X-Ms-Is-Hns-Enabled"), "true") {
			b.namespace.Store(hierarchical)
			return true, nil
		}
	case errs.Permission, errs.Invalid, errs.Unsupported:
		if r, ok := errors.AsType[*objhttp.Refusal](err); !ok || r.Code == "AuthenticationFailed" { // better credentials may follow
			return false, err
		}
	default:
		return false, err
	}
	b.namespace.Store(flat)
	return false, nil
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

// addFolder completes a page: it tells the order, and shows the folder of an empty directory as its mark.
func (b *bucket) addFolder(ctx context.Context, q objstore.Query, p *objstore.Page) error {
	isTree, err := b.isHierarchical(ctx)
	if isTree {
		p.Order = objstore.TreeOrder
	}
	dir, isDir := strings.CutSuffix(q.Prefix, "/")
	if err != nil || !isDir || q.Any && !isTree || q.After+q.Token != "" || p.More || len(p.Objects)+len(p.Prefixes) > 0 {
		return err
	}
	head, err := b.Head(ctx, dir, objstore.HeadOptions{})
	if errors.Is(err, errs.NotFound) || errors.Is(err, errs.Permission) {
		return nil
	} else if head.Folder {
		p.Objects = []objstore.Object{{Key: q.Prefix, ETag: head.ETag, Modified: head.Modified}}
	}
	return err
}
