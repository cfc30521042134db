package launch

import (
	"cmp"
	"errors"
	"net/url"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
	"millrace/ufs/azurefs"
	"millrace/ufs/gcsfs"
	"millrace/ufs/hdfsfs"
	"millrace/ufs/localfs"
	"millrace/ufs/s3fs"
)

// UnderStores is every kind of under-store that roles know, by the scheme of its
// URIs.
func UnderStores() ufs.Registry {
	return ufs.Registry{
		"file": localfs.Open, "hdfs": hdfsfs.Open, ufs.NativeScheme: ufs.OpenNative, "s3": s3fs.Open,
		"az": azurefs.Open, "abfs": azurefs.Open, "abfss": azurefs.Open, "gs": gcsfs.Open,
	}
}

// GatewayEndpoint returns the name of the environment variable that points S3 clients at the
// gateway with that address; "" if none does. A master or worker with it would read from itself.
func GatewayEndpoint(environ Environ, address string) string {
	const forS3, forAll = "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"
	name := forAll
	if environ.Get(forS3) != "" {
		name = forS3
	}
	u, err := url.Parse(environ.Get(name))
	if err != nil || u.Host == "" || strings.Replace(u.Host, "localhost", Loopback, 1) != address {
		return ""
	}
	return name
}

// notFromItself refuses an S3 under-store whose endpoint is this process's own gateway.
func (n *node) notFromItself(uri string, options map[string]string) error {
	name := GatewayEndpoint(n.deps.Environ, n.settings.Gateway.S3.Listen)
	if !ufskind.Of(uri).S3API || cmp.Or(options["endpoint"], name) != name || name == "" {
		return nil
	}
	return errs.E(errs.Invalid, "look at under-store", uri, errors.New(name+" is the address of this host's gateway: Millrace would read from itself")).
		WithHint("unset it for this command, or name the server with --ufs-opt endpoint=URL")
}
