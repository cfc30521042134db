package webhdfs

import (
	"context"
	"errors"
	"net/http"

	"millrace/client"
	"millrace/gateway/internal/httpd"
	"millrace/gateway/lookahead"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// operation is a value of the parameter op.
type operation struct {
	method string
	// needs is what the caller must be allowed at the request's path. With 0 the handler authorizes.
	needs access.Level
	// redirects says that a second request moves the bytes.
	redirects bool
	do        func(context.Context, *call) error
}

// operations returns all that are supported, by name.
func operations(cl *client.Client, h *httpd.Server, ahead *lookahead.Lister, expected *expectedFiles) map[string]operation {
	const get, put, post, read, write = http.MethodGet, http.MethodPut, http.MethodPost, access.Read, access.Write
	accounts, places := newAccounts(), newLocality(cl)
	describe, reads, writes := describer{cl, accounts}, reader{cl, h, places, ahead}, writer{cl, h}
	names, attrs := namer{cl}, attributes{cl}
	return map[string]operation{
		"GETFILESTATUS":     {method: get, do: describe.fileStatus},
		"GETFILELINKSTATUS": {method: get, do: describe.fileStatus},
		"LISTSTATUS":        {method: get, do: describe.list},
		"LISTSTATUS_BATCH":  {method: get, do: describe.listBatch},
		"CHECKACCESS":       {method: get, do: describe.checkAccess},
		"GETCONTENTSUMMARY": {method: get, needs: read, do: describe.contentSummary},
		"GETQUOTAUSAGE":     {method: get, needs: read, do: describe.quotaUsage},
		"GETSTATUS":         {method: get, do: describe.space},
		"GETSERVERDEFAULTS": {method: get, do: serverDefaults},
		"GETHOMEDIRECTORY":  {method: get, do: describe.home},
		"GETTRASHROOT":      {method: get, needs: read, do: describe.trashRoot},
		"GETTRASHROOTS":     {method: get, do: describe.trashRoots},

		"OPEN":                  {method: get, needs: read, redirects: true, do: reads.open},
		"GETFILECHECKSUM":       {method: get, needs: read, redirects: true, do: reads.checksum},
		"GETFILEBLOCKLOCATIONS": {method: get, needs: read, do: places.blockLocations},
		"GET_BLOCK_LOCATIONS":   {method: get, needs: read, do: places.locatedBlocks},

		"CREATE":   {method: put, needs: write, redirects: true, do: creator{writes, expected}.create},
		"APPEND":   {method: post, needs: write, redirects: true, do: writes.append},
		"TRUNCATE": {method: post, needs: write, do: writes.truncate},
		"CONCAT":   {method: post, needs: write, do: writes.concat},

		"MKDIRS": {method: put, needs: write, do: names.mkdirs},
		"RENAME": {method: put, needs: write, do: names.rename},
		"DELETE": {method: http.MethodDelete, needs: write, do: names.delete},

		"SETPERMISSION":  {method: put, needs: write, do: attrs.setPermission},
		"SETOWNER":       {method: put, needs: write, do: attrs.setOwner},
		"SETTIMES":       {method: put, needs: write, do: attrs.setTimes},
		"SETREPLICATION": {method: put, needs: write, do: attrs.setReplication},
		"GETXATTRS":      {method: get, needs: read, do: attrs.getXattrs},
		"LISTXATTRS":     {method: get, needs: read, do: attrs.listXattrs},
		"SETXATTR":       {method: put, needs: write, do: attrs.setXattr},
		"REMOVEXATTR":    {method: put, needs: write, do: attrs.removeXattr},

		"GETDELEGATIONTOKEN":    {method: get, do: getToken},
		"RENEWDELEGATIONTOKEN":  {method: put, do: renewToken},
		"CANCELDELEGATIONTOKEN": {method: put, do: cancelToken},
	}
}

// run authorizes a call and answers it. Changes name the caller to the masters, and go into the audit log.
func (op operation) run(ctx context.Context, c *call) error {
	if op.needs != 0 {
		if err := c.who.check(op.needs, c.path); err != nil {
			return err
		}
	}
	if op.needs != access.Write {
		return op.do(ctx, c)
	}
	err := op.do(c.who.Context(ctx, c.who.alias()), c)
	if !errors.Is(err, errs.Permission) && (!op.redirects || c.redirected()) {
		c.who.Did(c.op, c.target(), err)
	}
	return err
}
