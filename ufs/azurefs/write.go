package azurefs

import (
	"context"
	"crypto/md5" //nolint:gosec // the protocol's checksum
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// Abilities implements objstore.Bucket.
func (*bucket) Abilities(context.Context, objstore.Request) (objstore.Abilities, error) {
	can := objstore.Exact()
	can.Names, can.MayNotCopy = ufskind.Azure(), true
	return can, nil
}

// require adds the header of a condition, whose name begins with prefix.
func require(h http.Header, prefix string, c objstore.Condition) {
	if c.Absent {
		h.Set(prefix+"If-None-Match", "*")
	} else if c.Tag != "" {
		h.Set(prefix+"If-Match", `"`+c.Tag+`"`)
	}
}

const sourcePrefix = "X-Ms-Source-"

// withBody has send make one request with a body. Its checksum is in h by then.
func withBody[T any](ctx context.Context, source *io.SectionReader, h http.Header, send func(*objhttp.Body) (T, error)) (result T, err error) {
	body := objhttp.NewBody(source)
	if h.Get("Content-Md5") == "" {
		sum := md5.New() //nolint:gosec // see the import
		err = body.Sum(ctx, sum)
		h.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum.Sum(nil)))
	}
	if err == nil {
		result, err = send(body)
	}
	return result, body.End(err)
}

// Put implements objstore.Bucket.
func (b *bucket) Put(ctx context.Context, key string, source *io.SectionReader, properties http.Header, c objstore.Condition) (objstore.Written, error) {
	name, err := b.nameOf(ctx, key)
	if err != nil {
		return objstore.Written{}, err
	}
	h := headersOf(properties)
	if require(h, "", c); name != key { // a folder is never written over
		h = http.Header{metaPrefix + folderMetadata: {"true"}, "If-None-Match": {"*"}}
		h.Set(metaPrefix+escape(objstore.DraftHeader[len(objstore.MetaPrefix):]), properties.Get(objstore.DraftHeader))
	}
	w, err := withBody(ctx, source, h, func(body *objhttp.Body) (objstore.Written, error) {
		return change(ctx, b, h, func(ctx context.Context) (blockblob.UploadResponse, error) {
			return b.blob(name).Upload(ctx, body, nil)
		})
	})
	if name != key && !c.Absent && errors.Is(err, errs.Stale) {
		head, err := b.Head(ctx, key, objstore.HeadOptions{})
		return objstore.Written{ETag: head.ETag, At: head.Now}, err
	}
	return w, err
}

// Copy implements objstore.Bucket by Put Blob From URL, since Copy Blob may go on in the background.
func (b *bucket) Copy(ctx context.Context, from, to string, properties http.Header, onFrom, onTo objstore.Condition) (objstore.Written, error) {
	source, err := b.sourceURL(from)
	if err != nil {
		return objstore.Written{}, err
	}
	h := headersOf(properties)
	h.Set(copySourceHeader, source)
	require(h, sourcePrefix, onFrom)
	require(h, "", onTo)
	return change(ctx, b, h, func(ctx context.Context) (blockblob.UploadBlobFromURLResponse, error) {
		return b.blob(to).UploadBlobFromURL(ctx, source, &blockblob.UploadBlobFromURLOptions{CopySourceBlobProperties: new(false)})
	})
}

// Delete implements objstore.Bucket.
func (b *bucket) Delete(ctx context.Context, key string, c objstore.Condition) error {
	name, err := b.nameOf(ctx, key)
	if err != nil {
		return err
	}
	h := http.Header{}
	require(h, "", c)
	_, err = change(ctx, b, h, func(ctx context.Context) (blob.DeleteResponse, error) { return b.blob(name).Delete(ctx, nil) })
	if errors.Is(err, errs.Stale) { // which may be said of a missing blob too
		if _, gone := b.Head(ctx, key, objstore.HeadOptions{}); errors.Is(gone, errs.NotFound) {
			return gone
		}
	}
	return err
}

// The lengths of block IDs in bytes. One below the minimum has no room for a number and for what keeps it from being used twice.
const ownBlockID, minBlockID, maxBlockID = 30, 4, 64

// Begin implements objstore.Bucket. All blocks of a blob need IDs of one length, including those that another program
// has left uncommitted. So the upload's ID ends in that length, unless it is ownBlockID.
func (b *bucket) Begin(ctx context.Context, key string, _ http.Header, _ bool) (string, error) {
	found, _, err := call(ctx, b.http.Retry, nil, func(ctx context.Context) (blockblob.GetBlockListResponse, error) { //nolint:bodyclose // the SDK has
		return b.blob(key).GetBlockList(ctx, blockblob.BlockListTypeUncommitted, nil)
	})
	if err != nil && !isRefusal(err) && !errors.Is(err, errs.NotFound) {
		return "", err
	} else if len(found.UncommittedBlocks) == 0 {
		return rand.Text(), nil
	}
	id, err := base64.StdEncoding.DecodeString(value(found.UncommittedBlocks[0].Name))
	if err != nil || len(id) < minBlockID {
		return "", errs.Errorf(errs.Invalid, "the blob has blocks with IDs of %d bytes, and Millrace needs %d", len(id), minBlockID).WithHint(leftBlocksHint)
	}
	return fmt.Sprintf("%s-%d", rand.Text(), len(id)), nil
}

// Abort implements objstore.Bucket. Azure has no request for it.
func (*bucket) Abort(context.Context, objstore.Upload) error { return nil }

// newBlockID returns one that no other request has, so that a late one replaces no part.
func newBlockID(u objstore.Upload, number int) string {
	length := ownBlockID
	if _, text, ok := strings.Cut(u.ID, "-"); ok {
		length, _ = strconv.Atoi(text) // Begin has written it
	}
	id := make([]byte, min(max(length, minBlockID), maxBlockID))
	rand.Read(id)
	binary.BigEndian.PutUint16(id, 0x8000|uint16(number)) // the high bit keeps it from being text, as the IDs of others are
	return base64.StdEncoding.EncodeToString(id)
}

// PutPart implements objstore.Bucket. The receipt is the block's ID.
func (b *bucket) PutPart(ctx context.Context, u objstore.Upload, number int, source *io.SectionReader) (string, error) {
	h, id := http.Header{}, newBlockID(u, number)
	_, _, err := call(ctx, b.http.Retry, h, func(ctx context.Context) (blockblob.StageBlockResponse, error) { //nolint:bodyclose // the SDK has
		return withBody(ctx, source, h, func(body *objhttp.Body) (blockblob.StageBlockResponse, error) {
			return b.blob(u.Key).StageBlock(ctx, id, body, nil)
		})
	})
	return id, err
}

// CopyPart implements objstore.Bucket.
func (b *bucket) CopyPart(ctx context.Context, u objstore.Upload, number int, from objstore.Object, e block.Extent, onFrom objstore.Condition) (string, error) {
	source, err := b.sourceURL(from.Key)
	if err != nil {
		return "", err
	}
	h, id := http.Header{copySourceHeader: {source}, sourcePrefix + "Range": {objstore.ByteRange(e)}}, newBlockID(u, number)
	require(h, sourcePrefix, onFrom)
	_, err = change(ctx, b, h, func(ctx context.Context) (blockblob.StageBlockFromURLResponse, error) {
		return b.blob(u.Key).StageBlockFromURL(ctx, id, source, nil)
	})
	return id, err
}

// Complete implements objstore.Bucket.
func (b *bucket) Complete(ctx context.Context, u objstore.Upload, receipts []string, _ int64, properties http.Header, c objstore.Condition) (objstore.Written, error) {
	h := headersOf(properties)
	require(h, "", c)
	return change(ctx, b, h, func(ctx context.Context) (blockblob.CommitBlockListResponse, error) {
		return b.blob(u.Key).CommitBlockList(ctx, receipts, nil)
	})
}
