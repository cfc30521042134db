package s3fs

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// The option keys of an S3 under-store mount, which ufskind.S3 describes.
const (
	optEndpoint        = "endpoint"
	optRegion          = "region"
	optPathStyle       = "path_style"
	optAnonymous       = "anonymous"
	optProfile         = "profile"
	optCredentialsFile = "credentials_file"
	optAccessKeyEnv    = "access_key_env"
	optSecretKeyEnv    = "secret_key_env" //nolint:gosec // the option names the environment variable of the secret key
	optSessionTokenEnv = "session_token_env"
	optConnections     = "connections"
	optRequesterPays   = "requester_pays"
	optSSECKeyFile     = "sse_c_key_file"
	optSSECKeyEnv      = "sse_c_key_env"

	optAbortAfter = "abort_uploads_after"

	// Headers of the objects that are written; see parsePolicy.
	optSSE          = "sse"
	optSSEKMSKey    = "sse_kms_key"
	optStorageClass = "storage_class"
	optACL          = "acl"
	optTags         = "tags"
)

const (
	scheme        = "s3://"
	defaultRegion = "us-east-1"
)

// settings are the parsed URI and options.
type settings struct {
	bucket, prefix  string // the prefix has no slash at either end
	endpoint        string
	region          string
	pathStyle       *bool // nil: by the endpoint
	anonymous       bool
	profile         string
	credentialsFile string
	accessKeyEnv    string
	secretKeyEnv    string
	sessionTokenEnv string
	connections     int
	requesterPays   bool
	sseCKeyFile     string
	sseCKeyEnv      string
	abortAfter      time.Duration
	abortAll        bool
	policy          http.Header
}

func parse(cfg ufs.Config) (settings, error) {
	s := settings{connections: objhttp.DefaultConnections, abortAfter: objstore.DefaultAbortAfter}
	bad := func(format string, args ...any) error {
		return errs.E(errs.Invalid, "open under-store", cfg.URI, fmt.Errorf(format, args...))
	}
	rest, ok := strings.CutPrefix(cfg.URI, scheme)
	if !ok {
		return s, bad("want s3://BUCKET[/PREFIX]")
	}
	s.bucket, s.prefix, _ = strings.Cut(rest, "/")
	s.prefix = strings.TrimSuffix(s.prefix, "/")
	if !validBucket(s.bucket) {
		return s, bad("%q is no bucket name: want s3://BUCKET[/PREFIX]", s.bucket)
	}
	if !ufs.ValidPath(s.prefix) {
		return s, bad(`the prefix %q has an empty component, "." or ".."`, s.prefix)
	}
	err := ufs.CheckOptions(cfg, ufskind.Keys(ufskind.S3().Options())...)
	if err != nil {
		return s, err
	}
	if err := errors.Join(s.setOptions(cfg.Options), s.setWriteOptions(cfg.Options)); err != nil {
		return s, bad("%w", err)
	}
	return s, nil
}

func (s *settings) setOptions(options map[string]string) error {
	s.region = options[optRegion]
	s.profile = options[optProfile]
	s.credentialsFile = options[optCredentialsFile]
	s.accessKeyEnv, s.secretKeyEnv, s.sessionTokenEnv = options[optAccessKeyEnv], options[optSecretKeyEnv], options[optSessionTokenEnv]
	if v := options[optEndpoint]; v != "" {
		if err := objhttp.CheckEndpoint(v); err != nil {
			return fmt.Errorf("option %s: %w", optEndpoint, err)
		}
		s.endpoint = v
	}
	if options[optPathStyle] != "" {
		s.pathStyle = new(bool)
	}
	err := cmp.Or(
		backend.BoolOption(options, optPathStyle, s.pathStyle),
		backend.BoolOption(options, optAnonymous, &s.anonymous),
		backend.BoolOption(options, optRequesterPays, &s.requesterPays),
		backend.CountOption(options, optConnections, objhttp.MaxConnections, &s.connections))
	if err != nil {
		return err
	}
	s.sseCKeyFile, s.sseCKeyEnv = options[optSSECKeyFile], options[optSSECKeyEnv]
	switch {
	case s.sseCKeyFile != "" && s.sseCKeyEnv != "":
		return errors.New("options sse_c_key_file and sse_c_key_env exclude each other")
	case s.requesterPays && s.anonymous:
		return errors.New("options requester_pays and anonymous exclude each other: there is nobody to pay")
	}
	return s.checkCredentialOptions()
}

func (s *settings) setWriteOptions(options map[string]string) (err error) {
	if v := options[optAbortAfter]; v != "" {
		age, err := time.ParseDuration(v)
		if err != nil || age < 0 {
			return fmt.Errorf("option %s: want a duration such as 72h, or 0 for never, not %q", optAbortAfter, v)
		}
		s.abortAfter, s.abortAll = age, true
	}
	s.policy, err = parsePolicy(options)
	return err
}

// checkCredentialOptions reports conflicting options for credentials.
func (s *settings) checkCredentialOptions() error {
	fromEnv := s.accessKeyEnv != "" || s.secretKeyEnv != "" || s.sessionTokenEnv != ""
	fromFile := s.profile != "" || s.credentialsFile != ""
	switch {
	case s.anonymous && (fromEnv || fromFile):
		return errors.New("option anonymous excludes the options that name credentials")
	case fromEnv && fromFile:
		return errors.New("options access_key_env, secret_key_env and session_token_env exclude profile and credentials_file")
	case fromEnv && (s.accessKeyEnv == "" || s.secretKeyEnv == ""):
		return errors.New("options access_key_env and secret_key_env are needed together")
	}
	if s.credentialsFile != "" {
		f, err := os.Open(s.credentialsFile)
		if err != nil {
			return fmt.Errorf("option %s: %w", optCredentialsFile, err)
		}
		return f.Close()
	}
	return nil
}

// validBucket accepts all that any S3 server names a bucket, and nothing that
// would change the meaning of a URL.
func validBucket(name string) bool {
	const longest = 255
	if name == "" || len(name) > longest || name == "." || name == ".." {
		return false
	}
	for _, c := range []byte(name) {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '.', c == '-', c == '_':
		default:
			return false
		}
	}
	return true
}

// wantsPathStyle reports whether the bucket of an endpoint stands in the path. All servers
// accept that, except those of a few clouds. A host name with the bucket in it resolves only
// for clouds.
func wantsPathStyle(endpoint string) bool {
	u, err := url.Parse(endpoint)
	if err != nil {
		return false
	}
	host := "." + strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
	return !slices.ContainsFunc([]string{
		// Amazon's, by partition, and their names for IPv6.
		".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".c2s.ic.gov", ".sc2s.sgov.gov", ".csp.hci.ic.gov", ".cloud.adc-e.uk",
		".api.aws", ".api.amazonwebservices.com.cn", ".api.amazonwebservices.eu",
		".api.aws.ic.gov", ".api.aws.scloud", ".api.aws.hci.ic.gov", ".api.cloud-aws.adc-e.uk",
		// Clouds that refuse a bucket in the path: Alibaba's, Tencent's, Volcengine's and NetEase's.
		".aliyuncs.com", ".myqcloud.com", ".tencentcos.cn", ".volces.com", ".ivolces.com", ".126.net",
	}, func(cloud string) bool { return strings.HasSuffix(host, cloud) })
}

// wantsEqualParts reports whether an endpoint is Cloudflare's R2, which refuses an upload
// whose parts differ in size. A probe would have to send 11 MiB to find that out.
func wantsEqualParts(endpoint string) bool {
	u, err := url.Parse(endpoint)
	return err == nil && strings.HasSuffix(strings.ToLower(u.Hostname()), ".r2.cloudflarestorage.com")
}
