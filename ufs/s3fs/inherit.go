package s3fs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/internal/errs"
	"millrace/ufs/internal/objstore"
)

// inheritance is the index of the probe that finds out about tags and ACLs.
const inheritance = objstore.Deletes + 1

const cannedACLHeader = "X-Amz-Acl"

// Inherit implements objstore.Inheritor.
func (b *bucket) Inherit(ctx context.Context, key string, h http.Header, whole, tagged bool, r objstore.Request) error {
	can, err := b.probes[r].get(ctx)
	if can.encrypts && h.Get(objstore.SSEHeader) == sseS3 {
		objstore.Drop(h, objstore.IsEncryption) // the bucket's default is as good, and may have become KMS since
	}
	if err != nil || !whole { // as with any PUT, new contents do not become public because the old ones were
		return err
	}
	can, err = b.probes[inheritance].get(ctx)
	if err == nil && (tagged || can.hidesTags) {
		err = b.inheritTags(ctx, key, h, tagged)
	}
	if err != nil || can.defaultACL == "" {
		return err
	}
	acl, err := b.aclOf(ctx, key)
	if fmt.Sprint(acl) != can.defaultACL {
		maps.Copy(h, acl)
	}
	return err
}

// inheritTags adds the tags of an object to h. tagged says that it is known to have some.
func (b *bucket) inheritTags(ctx context.Context, key string, h http.Header, tagged bool) error {
	out, err := b.client.GetObjectTagging(ctx, &s3.GetObjectTaggingInput{Bucket: &b.name, Key: &key, RequestPayer: b.payer})
	if err != nil {
		e := b.fail(ctx, err)
		if e.Kind != errs.Permission {
			return e
		}
		if !tagged {
			if tagged, err = b.hasHiddenTags(ctx, key); !tagged {
				return err
			}
		}
		return e.WithHint("to keep an object's tags needs s3:GetObjectTagging and s3:PutObjectTagging")
	}
	all := make(url.Values)
	for _, tag := range out.TagSet {
		all.Set(aws.ToString(tag.Key), aws.ToString(tag.Value))
	}
	if len(all) > 0 {
		h.Set(objstore.TagsHeader, objstore.EncodeQuery(all))
	}
	return nil
}

// hasHiddenTags is for credentials that may not read tags. Amazon does not tell them that an object has some, but
// denies them a copy that would take the tags along. A false condition keeps the copy from being made.
func (b *bucket) hasHiddenTags(ctx context.Context, key string) (bool, error) {
	to := b.newTrial(unchecked)
	defer to.discard(ctx)
	try := func(directive string) error {
		return b.repeat(ctx, func() error {
			h := http.Header{objstore.TagsHeader + "-Directive": {directive}}
			_, err := b.copyObject(ctx, key, to.key, b.Policy, h, headerOf(sourcePrefix, objstore.Condition{Tag: wrongTag}))
			if err == nil {
				to.tag = wrongTag // the server ignores the condition
			}
			return err
		}, nil)
	}
	err := try("COPY")
	denied := errors.Is(err, errs.Permission)
	if denied {
		err = try("REPLACE")
	}
	if err != nil && !isRefusal(err) {
		return false, err
	}
	return denied && !errors.Is(err, errs.Permission), nil
}

// aclOf returns the headers that give an object the ACL of key; nil if the server does not show that.
func (b *bucket) aclOf(ctx context.Context, key string) (http.Header, error) {
	out, err := b.client.GetObjectAcl(ctx, &s3.GetObjectAclInput{Bucket: &b.name, Key: &key, RequestPayer: b.payer})
	if err != nil {
		return nil, b.unlessDeclined(ctx, err)
	}
	h := make(http.Header)
	for _, g := range out.Grants {
		if g.Grantee == nil {
			continue
		}
		name := "X-Amz-Grant-" + strings.ReplaceAll(string(g.Permission), "_", "-")
		who := fmt.Sprintf("id=%q", aws.ToString(g.Grantee.ID))
		if g.Grantee.URI != nil {
			who = fmt.Sprintf("uri=%q", *g.Grantee.URI)
		}
		h.Set(name, strings.TrimPrefix(h.Get(name)+","+who, ","))
	}
	return h, nil
}

// unlessDeclined returns nil for an error of the SDK that says that a request is not allowed or not understood.
func (b *bucket) unlessDeclined(ctx context.Context, raw error) error {
	status, _ := statusOf(raw)
	if raw == nil || status == http.StatusNotImplemented || status != 0 && status < 500 && !throttled(raw) {
		return nil
	}
	return b.fail(ctx, raw)
}

// inheritance finds out whether tags may be read, and whether objects have ACLs that no option overrides.
func (t *trial) inheritance(ctx context.Context) (can abilities, err error) {
	b := t.bucket
	_, err = b.client.GetObjectTagging(ctx, &s3.GetObjectTaggingInput{Bucket: &b.name, Key: &t.key, RequestPayer: b.payer})
	status, _ := statusOf(err)
	can.hidesTags = status == http.StatusForbidden
	keepsNone := b.Policy.Get(cannedACLHeader) != "" || t.vendor == seaweedFS // which answers 500
	if err = b.unlessDeclined(ctx, err); err != nil || keepsNone {
		return can, err
	}
	acl, err := b.aclOf(ctx, t.key)
	if acl == nil {
		return can, err
	}
	// Where ACLs are disabled, each object shows one all the same, but takes no other.
	_, err = b.client.PutObjectAcl(ctx, &s3.PutObjectAclInput{
		Bucket: &b.name, Key: &t.key, ACL: types.ObjectCannedACLBucketOwnerRead, RequestPayer: b.payer,
	})
	status, _ = statusOf(err)
	if err == nil || status == http.StatusForbidden && !b.disablesACLs(ctx) {
		can.defaultACL = fmt.Sprint(acl)
	}
	return can, b.unlessDeclined(ctx, err)
}

// disablesACLs reports whether the bucket says so.
func (b *bucket) disablesACLs(ctx context.Context) bool {
	out, err := b.client.GetBucketOwnershipControls(ctx, &s3.GetBucketOwnershipControlsInput{Bucket: &b.name})
	enforces := func(r types.OwnershipControlsRule) bool {
		return r.ObjectOwnership == types.ObjectOwnershipBucketOwnerEnforced
	}
	return err == nil && out.OwnershipControls != nil && slices.ContainsFunc(out.OwnershipControls.Rules, enforces)
}

// HasACLs implements objstore.ACLHolder.
func (b *bucket) HasACLs(ctx context.Context) bool {
	can, err := b.probes[inheritance].get(ctx)
	return err != nil || can.defaultACL != ""
}
