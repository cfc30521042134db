package azurefs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// wholeLimit bounds one PUT or copy. Azure takes 5,000 MiB, but moves the bytes of a copy before it answers.
const wholeLimit = 256 << 20

// maxMetadata leaves room in Azure's 8 KiB for escaping.
const maxMetadata = 6 << 10

type store struct {
	*objstore.Store

	bucket *bucket
}

// bucket makes the requests.
type bucket struct {
	*objstore.Config

	name      string // of the container
	http      *objhttp.Client
	container *container.Client
	access    access
	namespace atomic.Int32
	setsACLs  atomic.Bool // the last request to set one has succeeded

	markers      *lru.Cache[markedPage, struct{}]
	fingerprints *lru.Cache[version, fingerprint]
}

// Open makes the store of cfg.URI: az://CONTAINER[/PREFIX], or abfss://CONTAINER@ACCOUNT.dfs.core.windows.net[/PREFIX].
func Open(_ context.Context, cfg ufs.Config) (ufs.Store, error) {
	if err := ufs.CheckOptions(cfg, ufskind.Keys(ufskind.Azure().Options())...); err != nil {
		return nil, err
	}
	scheme, _, _ := strings.Cut(cfg.URI, "://")
	authority, prefix := ufskind.Split(cfg.URI)
	shared, err := objstore.NewConfig(cfg, scheme+"://"+authority, prefix)
	if err != nil {
		return nil, err
	}
	shared.WholeLimit, shared.MaxMetadata, shared.LateProperties, shared.Folders = wholeLimit, maxMetadata, true, true
	b := &bucket{Config: shared}
	b.markers, _ = lru.New[markedPage, struct{}](maxMarkers) // the sizes are positive
	b.fingerprints, _ = lru.New[version, fingerprint](maxFingerprints)
	if err := b.configure(cfg, authority); err != nil {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI, err)
	}
	return &store{objstore.New(shared, b), b}, nil
}

func (b *bucket) configure(cfg ufs.Config, authority string) (err error) {
	var host string
	b.name, host, _ = strings.Cut(authority, "@")
	if !regexp.MustCompile(`^(\$[a-z]+|[a-z0-9][a-z0-9-]{2,62})$`).MatchString(b.name) {
		return errors.New("a container's name has 3 to 63 lower-case letters, digits and hyphens: want az://CONTAINER[/PREFIX], and the option account")
	}
	if err := ufskind.Azure().CheckName(b.Prefix); err != nil {
		return err
	}
	a, err := findAccount(cfg.Options, host)
	if err != nil {
		return err
	}
	b.Endpoint = a.endpoint
	if b.http, err = objhttp.NewClient(cfg, b.Config, operationOf); err != nil {
		return err
	}
	if b.Policy, err = parsePolicy(cfg.Options); err != nil {
		return err
	}
	if b.access, err = findAccess(cfg.Options, a, func() time.Time { return b.Now() }); err != nil {
		return err
	}
	b.container, err = b.connect()
	return err
}

// account is a storage account, with what the environment has for it.
type account struct{ name, endpoint, key, sas string }

// findAccount takes the account from the URI's host, the options or the environment, in that order.
func findAccount(options map[string]string, host string) (account, error) {
	a := accountOfEnvironment(os.Getenv) //nolint:forbidigo // as Azure's own tools do
	if u, err := url.Parse(a.endpoint); err == nil && a.name == "" && strings.Contains(u.Host, ".blob.") {
		a.name, _, _ = strings.Cut(u.Host, ".")
	}
	inURI, domain, _ := strings.Cut(host, ".")
	if inURI != "" && cmp.Or(options["account"], inURI) != inURI {
		return a, errors.New("the URI and the option account name different accounts")
	}
	name := cmp.Or(inURI, options["account"], a.name)
	if a.name != name && (a.name != "" || a.endpoint != "") { // the variables are for another one
		a = account{}
	}
	if domain != "" && a.endpoint == "" {
		a.endpoint = "https://" + name + "." + strings.Replace(domain, "dfs.", "blob.", 1)
	}
	a.name, a.endpoint = name, strings.TrimRight(cmp.Or(options["endpoint"], a.endpoint, "https://"+name+".blob.core.windows.net"), "/")
	if !regexp.MustCompile(`^[a-z0-9]{3,24}$`).MatchString(name) && (name != "" || strings.HasPrefix(a.endpoint, "https://.")) {
		return a, errors.New("set the option account, or AZURE_STORAGE_ACCOUNT, to the storage account: 3 to 24 lower-case letters and digits")
	}
	if err := objhttp.CheckEndpoint(a.endpoint); err != nil {
		return a, fmt.Errorf("endpoint: %w", err)
	}
	return a, nil
}

func accountOfEnvironment(getenv func(string) string) account {
	fields := make(map[string]string)
	for field := range strings.SplitSeq(getenv("AZURE_STORAGE_CONNECTION_STRING"), ";") {
		if name, value, ok := strings.Cut(strings.TrimSpace(field), "="); ok {
			fields[strings.ToLower(name)] = value
		}
	}
	if len(fields) == 0 {
		return account{
			name: cmp.Or(getenv("AZURE_STORAGE_ACCOUNT"), getenv("AZURE_STORAGE_ACCOUNT_NAME")), endpoint: getenv("AZURE_STORAGE_SERVICE_ENDPOINT"),
			key: cmp.Or(getenv("AZURE_STORAGE_KEY"), getenv("AZURE_STORAGE_ACCOUNT_KEY")), sas: getenv("AZURE_STORAGE_SAS_TOKEN"),
		}
	}
	a := account{name: fields["accountname"], endpoint: fields["blobendpoint"], key: fields["accountkey"], sas: fields["sharedaccesssignature"]}
	if suffix := fields["endpointsuffix"]; a.endpoint == "" && suffix != "" {
		a.endpoint = cmp.Or(fields["defaultendpointsprotocol"], "https") + "://" + a.name + ".blob." + suffix
	}
	return a
}

// Ready returns when there is a token, if one is needed; see ufs.Ready.
func (s *store) Ready(ctx context.Context) error {
	_, err := s.bucket.access.identity.bearer(ctx)
	return s.bucket.Fail("open under-store", "", err)
}

// Locations names a path by its endpoint; see ufs.Locations.
func (s *store) Locations(path string) []string { return s.bucket.Locations(s.bucket.name, path) }

// Close implements ufs.Store.
func (s *store) Close() error {
	s.bucket.access.identity.close()
	return s.bucket.http.Close()
}
