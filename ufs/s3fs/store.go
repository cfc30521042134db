package s3fs

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/ufslimit"
)

// Store is a bucket or a prefix of one. It is safe for concurrent use.
type Store struct {
	client      *s3.Client
	getter      *getter // nil: every GET is the SDK's
	keys        *keys   // nil: anonymous
	transport   *http.Transport
	guard       *stallGuard
	limiter     *ufslimit.Limiter
	bucket      string
	prefix      string // "" or with a slash at its end
	uri         string // without a slash at its end
	endpoint    string // for messages
	payer       types.RequestPayer
	customerKey *customerKeys // nil: none
	gzip        atomic.Bool   // objects are asked for with Accept-Encoding: gzip
	pageSize    int32         // keys per listing request
	bodies      bodies        // of listings
	keyNotation learned       // how the server writes keys into lists
	dirNotation learned       // and common prefixes
	versioning  atomic.Pointer[versioning]
	vendor      atomic.Int32 // as the last listing has shown
	kept        keptDirs
	now         func() time.Time
	pause       func(attempt int, err error) (time.Duration, error) // between attempts

	writable   bool
	sender     *sender
	abortAfter time.Duration // the age of the uploads that Sweep aborts; 0: none
	abortAll   bool          // it aborts those of other programs too
	policy     http.Header   // of every object that is written
	wholeLimit int64         // the most bytes of one PUT or copy
	// What the server does with each kind of request.
	puts, uploads, copies, deletes *lazyProbe
}

var _ ufs.Opener = Open

// Open makes the store of cfg.URI, s3://BUCKET[/PREFIX]. It asks nothing of
// the network: a bucket that does not exist is seen by the first request.
// Options that are wrong are errs.Invalid and named.
func Open(ctx context.Context, cfg ufs.Config) (ufs.Store, error) {
	return open(ctx, cfg)
}

func open(ctx context.Context, cfg ufs.Config) (*Store, error) {
	set, err := parse(cfg)
	if err != nil {
		return nil, err
	}
	awsConfig, err := loadConfig(ctx, set)
	if err != nil {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI, fmt.Errorf("AWS configuration: %w", err))
	}
	// The SDK's own client has learned of AWS_CA_BUNDLE by now.
	buildable, ok := awsConfig.HTTPClient.(*awshttp.BuildableClient)
	if !ok {
		buildable = awshttp.NewBuildableClient()
	}
	s := &Store{
		transport: buildable.GetTransport(),
		bucket:    set.bucket,
		uri:       strings.TrimSuffix(scheme+set.bucket+"/"+set.prefix, "/"),
		pageSize:  1000, // the most that S3 answers
		bodies:    bodies{most: maxPageBody},
		now:       time.Now,
		pause:     backoff,

		writable:   ufs.Writable(cfg.Options),
		abortAfter: set.abortAfter,
		abortAll:   set.abortAll,
		policy:     set.policy,
		wholeLimit: maxPartSize,
	}
	s.puts, s.uploads = s.onTrial((*trial).puts), s.onTrial((*trial).uploads)
	s.copies, s.deletes = s.onTrial((*trial).copies), s.onTrial((*trial).deletes)
	if err := s.setAccess(set); err != nil {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI, err)
	}
	if set.prefix != "" {
		s.prefix = set.prefix + "/"
	}
	tuneTransport(s.transport, set.connections)
	limits, err := ufs.ParseLimits(cfg.Options)
	if err != nil {
		return nil, errs.Wrap(err, "open under-store", cfg.URI)
	}
	s.limiter = ufslimit.New(limits)
	s.sender = newSender(s.transport, s.limiter)
	s.guard = &stallGuard{next: s.sender, limit: stallTimeout}
	var rt http.RoundTripper = s.guard
	if cfg.Observer != nil {
		rt = &observed{next: rt, observer: cfg.Observer}
	}
	if !set.anonymous {
		opened, isFirst := time.Now(), true
		s.keys = newKeys(ctx, func(ctx context.Context) (origin, error) {
			if isFirst && time.Since(opened) < refusalPause { // what was just read need not be read again
				isFirst = false
				return originOf(awsConfig), nil
			}
			c, err := loadConfig(ctx, set)
			return originOf(c), err
		})
	}
	s.client = s.newClient(awsConfig, set, &http.Client{Transport: &adopter{next: rt}, CheckRedirect: keepRedirects})
	o := s.client.Options()
	s.getter = newGetter(ctx, o, set.bucket, s.keys, rt)
	s.endpoint = aws.ToString(o.BaseEndpoint)
	if s.customerKey != nil && !keepsSecrets(s.endpoint) {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI,
			fmt.Errorf("an SSE-C key is sent over https only, not to %s", s.endpoint))
	}
	if s.endpoint == "" {
		s.endpoint = "AWS in region " + o.Region
	}
	return s, nil
}

// setAccess sets what goes with each request besides the signature.
func (s *Store) setAccess(set settings) error {
	if set.requesterPays {
		s.payer = types.RequestPayerRequester
	}
	k, err := set.loadCustomerKey()
	if k != nil {
		s.customerKey = &customerKeys{load: set.loadCustomerKey, now: time.Now, held: k, loaded: time.Now()}
	}
	return err
}

// loadConfig reads the SDK's environment variables and files, as far as the
// options do not overrule them.
func loadConfig(ctx context.Context, set settings) (aws.Config, error) {
	opts := []func(*config.LoadOptions) error{
		// Keys are asked for once in a while: no connection is kept for that.
		config.WithHTTPClient(awshttp.NewBuildableClient().WithTransportOptions(func(tr *http.Transport) { tr.DisableKeepAlives = true })),
		config.WithProcessCredentialOptions(func(o *processcreds.Options) { o.Timeout = sourceTimeout }),
		config.WithAppID("millrace"),
		config.WithLogger(logging.Nop{}), // what matters comes back as an error
	}
	if set.region != "" {
		opts = append(opts, config.WithRegion(set.region))
	}
	switch {
	case set.accessKeyEnv != "":
		opts = append(opts, config.WithCredentialsProvider(envCredentials{
			accessKey: set.accessKeyEnv, secretKey: set.secretKeyEnv, sessionToken: set.sessionTokenEnv,
		}))
	case set.credentialsFile != "":
		// A profile that is named overrules AWS_ACCESS_KEY_ID, so the default one is named too:
		// the option means that file and nothing else.
		opts = append(opts, config.WithSharedConfigProfile(cmp.Or(set.profile, "default")),
			config.WithSharedCredentialsFiles([]string{set.credentialsFile}),
			config.WithSharedConfigFiles([]string{}))
	case set.profile != "":
		opts = append(opts, config.WithSharedConfigProfile(set.profile))
	}
	return config.LoadDefaultConfig(ctx, opts...)
}

func (s *Store) newClient(awsConfig aws.Config, set settings, client *http.Client) *s3.Client {
	return s3.NewFromConfig(awsConfig, func(o *s3.Options) {
		o.HTTPClient = client
		o.HTTPSignerV4 = newSigner()
		o.Credentials = aws.AnonymousCredentials{}
		if s.keys != nil {
			o.Credentials = s.keys
		}
		if set.endpoint != "" {
			o.BaseEndpoint = aws.String(set.endpoint)
		}
		o.Region = cmp.Or(o.Region, defaultRegion)
		if set.pathStyle != nil {
			o.UsePathStyle = *set.pathStyle
		} else if o.BaseEndpoint != nil {
			o.UsePathStyle = wantsPathStyle(*o.BaseEndpoint)
		}
		// Pages have a CRC of our own from here on; a second checksum over
		// each body would cost as much as the rest of the read.
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.DisableLogOutputChecksumValidationSkipped = true
		o.Retryer = newRetryer(func(attempt int, err error) (time.Duration, error) { return s.pause(attempt, err) })
		if s.limiter != nil {
			o.APIOptions = append(o.APIOptions, limitAttempts(s.limiter))
		}
		if s.keys != nil {
			o.APIOptions = append(o.APIOptions, s.keys.signAnew)
		}
	})
}

// limitAttempts makes each attempt wait for its turn, before it is signed: a
// signature is good for a quarter of an hour.
func limitAttempts(limiter *ufslimit.Limiter) func(*middleware.Stack) error {
	step := middleware.FinalizeMiddlewareFunc("MillraceLimit",
		func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (middleware.FinalizeOutput, middleware.Metadata, error) {
			if handedOver(ctx) != nil { // it had its turn
				return next.HandleFinalize(ctx, in)
			}
			if err := limiter.Request(ctx); err != nil {
				return middleware.FinalizeOutput{}, middleware.Metadata{}, err
			}
			return next.HandleFinalize(ctx, in)
		})
	return func(stack *middleware.Stack) error {
		return stack.Finalize.Insert(step, (*retry.Attempt)(nil).ID(), middleware.After)
	}
}

// Ready returns when there are keys to sign with; see ufs.Ready.
func (s *Store) Ready(ctx context.Context) error {
	if s.keys == nil {
		return nil
	}
	if _, err := s.keys.take(ctx); err != nil {
		return s.fail(ctx, "open under-store", "", err)
	}
	return nil
}

// Locations names a path by the endpoint that is in effect; see ufs.Locations.
func (s *Store) Locations(path string) []string {
	server := strings.ToLower(strings.TrimRight(aws.ToString(s.client.Options().BaseEndpoint), "/"))
	return []string{strings.TrimSuffix("/"+url.PathEscape(server)+"@"+s.bucket+"/"+s.key(path), "/")}
}

// Close closes the idle connections.
func (s *Store) Close() error {
	if s.keys != nil {
		s.keys.close()
	}
	s.transport.CloseIdleConnections()
	s.sender.slow.CloseIdleConnections()
	return nil
}

// key returns the key of a file.
func (s *Store) key(path string) string { return s.prefix + path }

// dirKey returns what the keys below path start with.
func (s *Store) dirKey(path string) string {
	if path == "" {
		return s.prefix
	}
	return s.prefix + path + "/"
}

// name returns the URI of path, for messages.
func (s *Store) name(path string) string {
	if path == "" {
		return s.uri
	}
	return s.uri + "/" + path
}

func (s *Store) checkPath(op, path string) error {
	if ufs.ValidPath(path) {
		return nil
	}
	return errs.E(errs.Invalid, op, s.name(path), backend.ErrPath)
}
