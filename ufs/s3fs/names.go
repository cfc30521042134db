package s3fs

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/internal/errs"
	"millrace/ufs/internal/objstore"
)

// maxVanished bounds the names of a page that were gone when they were asked
// for.
const maxVanished = 3

// List implements objstore.Bucket.
func (b *bucket) List(ctx context.Context, q objstore.Query) (*objstore.Page, error) {
	list := b.listNames
	if q.Any {
		list = b.listAny
	}
	p, err := list(ctx, b.listInput(q))
	if err != nil {
		e := b.fail(ctx, err)
		if status, _ := statusOf(err); status == http.StatusNotImplemented && q.Any && !q.Delimited {
			e.Kind = errs.Unsupported
		} else if status == http.StatusForbidden && e.Kind == errs.Permission && !q.Any && strings.LastIndexByte(q.Prefix, '/') < len(b.Prefix) {
			e.Hint += "; if they may list some prefixes only, bind one of these"
		}
		return nil, e
	}
	if p.vendor != anyVendor {
		b.vendor.Store(int32(p.vendor))
	}
	p.Order = p.vendor.order()
	return &p.Page, nil
}

// listNames asks for a page and makes names of its texts. Its common prefixes have objects.
func (b *bucket) listNames(ctx context.Context, in *s3.ListObjectsV2Input) (*page, error) {
	p, err := b.listPage(ctx, in)
	if err != nil {
		return nil, err
	}
	promised := plain
	if p.encoding == string(types.EncodingTypeUrl) {
		promised = form
	}
	keys := nameReader{
		bucket: b, known: &b.keyNotation, texts: p.Keys, promised: promised,
		fits: func(name string) bool { return strings.HasPrefix(name, *in.Prefix) }, lookUp: b.lookUpKey,
	}
	if err := keys.read(ctx); err != nil {
		return nil, err
	}
	dirs := nameReader{
		bucket: b, known: &b.dirNotation, texts: p.Dirs, promised: promised,
		fits: func(name string) bool { return strings.HasPrefix(name, *in.Prefix) && strings.HasSuffix(name, "/") }, lookUp: b.lookUpDir,
	}
	if err := dirs.read(ctx); err != nil || in.Delimiter == nil {
		return p, err
	}
	return p, b.dropDeleted(ctx, *in.Prefix, p)
}

// nameReader makes names of the keys, or of the common prefixes, of a page.
//
// Mostly the page itself tells how they are written: a name begins as it was
// asked for, and what encodes at all leaves no space and no "%" alone. Where
// two ways of writing are left that differ on a text, the server is asked for
// the names that it may stand for. That is remembered, so that it costs a
// request or two in an hour of a store that has such names.
type nameReader struct {
	bucket   *bucket
	known    *learned
	texts    iter.Seq[*string]
	promised notation               // what the answer says
	fits     func(name string) bool // it may stand on this page
	// lookUp returns the texts of the names that begin with asked, the one that stands for name
	// among them if it exists.
	lookUp func(ctx context.Context, name string) (asked string, texts []string, err error)
}

func (r *nameReader) read(ctx context.Context) error {
	if !anySpecial(r.texts) {
		return nil
	}
	now := r.bucket.Now()
	left := r.told(r.known.get(now))
	if left == 0 { // the server is another than it was
		left = r.told(anyNotation)
	}
	if left == 0 {
		return errs.E(errs.Unavailable, "", "", errors.New("the server lists names that are not below the directory"))
	}
	vanished := 0
	for text := range r.texts {
		name, sure := left.name(*text)
		if !sure {
			next, err := r.ask(ctx, left, *text)
			if err != nil {
				return err
			}
			if next == 0 {
				if vanished++; vanished == maxVanished {
					return errs.E(errs.Unavailable, "", "", fmt.Errorf("the server lists names such as %q, and then has none of them", *text))
				}
				// It is gone under any of its names.
				name, _ = r.likely(left).read(*text)
			} else {
				left = next
				name, _ = left.name(*text)
			}
		}
		*text = name
	}
	r.known.set(left, now)
	return nil
}

// told returns the ways of writing that the page leaves.
func (r *nameReader) told(left notation) notation {
	return left.without(func(one notation) bool {
		fits := func(text *string) bool {
			name, ok := one.read(*text)
			return ok && r.fits(name)
		}
		var last *string
		for text := range r.texts {
			if !one.writes(*text) || (last == nil && !fits(text)) {
				return false
			}
			last = text
		}
		return fits(last) // and so do those between, in byte order
	})
}

// ask returns the ways of writing that are left when the server was asked for
// the names that a text may stand for; none if there is no such name.
func (r *nameReader) ask(ctx context.Context, left notation, text string) (notation, error) {
	seen := false // the name in one of the ways that are left
	for _, one := range r.order() {
		if _, sure := left.name(text); sure && seen {
			break
		}
		if left&one == 0 {
			continue
		}
		name, _ := one.read(text)
		asked, texts, err := r.lookUp(ctx, name)
		if err != nil {
			switch errs.KindOf(r.bucket.fail(ctx, err)) {
			case errs.Permission, errs.Invalid, errs.Unsupported, errs.NotFound:
				return r.likely(left), nil // without the right to ask, trust the server
			default:
				return 0, err
			}
		}
		left = left.without(func(n notation) bool {
			found := false
			for _, t := range texts {
				read, ok := n.read(t)
				if !ok || !strings.HasPrefix(read, asked) {
					return false
				}
				found = found || read == name
			}
			seen = seen || found
			stands, _ := n.read(text)
			return found || stands != name
		})
	}
	return left, nil
}

// order returns the ways of writing, the likely ones first.
func (r *nameReader) order() []notation {
	if r.promised == form {
		return []notation{form, escaped, plain}
	}
	return []notation{plain, escaped, form}
}

// likely returns the likely one of several ways of writing.
func (r *nameReader) likely(of notation) notation {
	for _, one := range r.order() {
		if of&one != 0 {
			return one
		}
	}
	return r.promised
}

// lookUpKey asks for the first of the keys that begin with name, which is
// name, if it is a key.
func (b *bucket) lookUpKey(ctx context.Context, name string) (asked string, texts []string, err error) {
	p, err := b.listPage(ctx, b.listInput(objstore.Query{Prefix: name, Delimited: true, Most: 1}))
	if err != nil {
		return "", nil, err
	}
	for text := range p.Keys {
		texts = append(texts, *text)
	}
	return name, texts, nil
}

// lookUpDir asks for the common prefixes that begin with name, which ends in
// a slash, but for that slash: the server has to write them.
func (b *bucket) lookUpDir(ctx context.Context, name string) (asked string, texts []string, err error) {
	asked = strings.TrimSuffix(name, "/")
	after := asked + ".~" // past most of what sorts before the slash
	in := b.listInput(objstore.Query{Prefix: asked, Delimited: true, After: after, Most: b.PageSize})
	p, err := b.listPage(ctx, in)
	if err != nil {
		return "", nil, err
	}
	for text := range p.Dirs {
		texts = append(texts, *text)
	}
	return asked, texts, nil
}

func (b *bucket) listInput(q objstore.Query) *s3.ListObjectsV2Input {
	in := &s3.ListObjectsV2Input{
		Bucket: &b.name, Prefix: &q.Prefix, StartAfter: optional(q.After), ContinuationToken: optional(q.Token), MaxKeys: &q.Most,
		EncodingType: types.EncodingTypeUrl, RequestPayer: b.payer,
	}
	if q.Delimited {
		in.Delimiter = aws.String("/")
	}
	return in
}
