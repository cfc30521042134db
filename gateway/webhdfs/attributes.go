package webhdfs

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"millrace/client"
	"millrace/internal/errs"
)

// xattrPrefix begins the names of the extended attributes that Hadoop sees.
const xattrPrefix = "user."

// attributes answers the operations on modes, owners, times and extended attributes.
type attributes struct{ client *client.Client }

func (a attributes) set(ctx context.Context, c *call, change client.AttrChange) error {
	if c.malformed != nil {
		return c.malformed
	}
	_, err := a.client.SetAttr(ctx, c.path, "", change)
	return c.done(asLookup(err))
}

func (a attributes) setPermission(ctx context.Context, c *call) error {
	return a.set(ctx, c, client.AttrChange{Mode: new(c.permission(dirMode))})
}

// setOwner refuses names that this host lacks, except where no owners are kept, and except those that
// statusOf shows for files without one: programs that preserve owners send them back.
func (a attributes) setOwner(ctx context.Context, c *call) error {
	owner, group := c.query.Get("owner"), c.query.Get("group")
	if owner == "" && group == "" {
		return invalid("owner", owner)
	}
	uid, noUser := userID(owner)
	gid, noGroup := groupID(group)
	if owner == anonymous || owner == c.who.name {
		noUser = nil
	}
	if group == anonymous {
		noGroup = nil
	}
	if unknown := cmp.Or(noUser, noGroup); unknown != nil {
		if e, err := a.client.Stat(ctx, c.path, client.StatOptions{}); err == nil && e.Attr.IsKept() {
			return unknown
		}
	}
	return a.set(ctx, c, client.AttrChange{UID: uid, GID: gid})
}

func (a attributes) setTimes(ctx context.Context, c *call) error {
	timeOf := func(name string) *time.Time {
		if ms := c.number(name, -1); ms >= 0 {
			return new(time.UnixMilli(ms))
		}
		return nil
	}
	return a.set(ctx, c, client.AttrChange{MTime: timeOf("modificationtime"), ATime: timeOf("accesstime")})
}

// setReplication answers false, since the number of copies is that of the under-store. An exception
// would fail the submission of MapReduce jobs.
func (attributes) setReplication(_ context.Context, c *call) error { return c.reply("boolean", false) }

// xattrs returns those that Hadoop sees. An under-store that keeps none has none.
func (a attributes) xattrs(ctx context.Context, p string) (map[string][]byte, error) {
	all, err := a.client.Xattrs(ctx, p)
	if errs.KindOf(err) == errs.Unsupported {
		_, err = a.client.Stat(ctx, p, client.StatOptions{})
	}
	maps.DeleteFunc(all, func(name string, _ []byte) bool { return !strings.HasPrefix(name, xattrPrefix) })
	return all, asLookup(err)
}

func noXattr(p, name string) error {
	return thrown{errs.E(errs.NotFound, "", p, fmt.Errorf("it has no attribute %q", name)), ioException()}
}

func (a attributes) getXattrs(ctx context.Context, c *call) error {
	all, err := a.xattrs(ctx, c.path)
	if err != nil {
		return err
	}
	names, list := c.query["xattr.name"], []object{}
	if len(names) == 0 {
		names = slices.Collect(maps.Keys(all))
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		value, ok := all[name]
		if !ok {
			return noXattr(c.path, name)
		}
		list = append(list, object{"name": name, "value": encodeValue(value, c.word("encoding"))})
	}
	return c.reply("XAttrs", list)
}

// listXattrs answers with JSON inside of a string, as the protocol has it.
func (a attributes) listXattrs(ctx context.Context, c *call) error {
	all, err := a.xattrs(ctx, c.path)
	if err != nil {
		return err
	}
	names, err := json.Marshal(append([]string{}, slices.Sorted(maps.Keys(all))...))
	if err != nil {
		return err
	}
	return c.reply("XAttrNames", string(names))
}

func (a attributes) setXattr(ctx context.Context, c *call) error {
	value, err := decodeValue(c.query.Get("xattr.value"))
	if err != nil {
		return invalid("xattr.value", c.query.Get("xattr.value"))
	}
	flags := c.words("flag")
	return a.changeXattr(ctx, c, value, len(flags) == 0 || slices.Contains(flags, "CREATE"), len(flags) == 0 || slices.Contains(flags, "REPLACE"))
}

func (a attributes) removeXattr(ctx context.Context, c *call) error {
	return a.changeXattr(ctx, c, nil, false, true)
}

// changeXattr removes the attribute if value is nil.
func (a attributes) changeXattr(ctx context.Context, c *call, value []byte, mayBeMissing, mayExist bool) error {
	name := c.query.Get("xattr.name")
	if !strings.HasPrefix(name, xattrPrefix) {
		return errs.Errorf(errs.Unsupported, "the names of extended attributes begin with %q, unlike %.200q", xattrPrefix, name)
	}
	all, err := a.client.Xattrs(ctx, c.path) // which refuses where none are kept
	switch _, exists := all[name]; {
	case err != nil:
		return asLookup(err)
	case exists && !mayExist:
		return thrown{errs.E(errs.Exists, "", c.path, errors.New("it has the attribute already, and the flag REPLACE is not set")), ioException()}
	case !exists && !mayBeMissing:
		return noXattr(c.path, name)
	}
	return a.set(ctx, c, client.AttrChange{Xattrs: map[string][]byte{name: value}})
}

func encodeValue(value []byte, encoding string) string {
	switch encoding {
	case "HEX":
		return "0x" + hex.EncodeToString(value)
	case "BASE64":
		return "0s" + base64.StdEncoding.EncodeToString(value)
	default:
		return `"` + string(value) + `"`
	}
}

// decodeValue never returns nil without an error.
func decodeValue(text string) ([]byte, error) {
	switch prefix := strings.ToLower(text[:min(len(text), 2)]); {
	case prefix == "0x":
		return hex.AppendDecode([]byte{}, []byte(text[2:]))
	case prefix == "0s":
		return base64.StdEncoding.AppendDecode([]byte{}, []byte(text[2:]))
	case len(text) >= 2 && text[0] == '"' && text[len(text)-1] == '"':
		text = text[1 : len(text)-1]
	}
	return append([]byte{}, text...), nil
}
