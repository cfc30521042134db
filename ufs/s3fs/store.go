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
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufslimit"
)

// Store is a bucket or a prefix of one. It is safe for concurrent use.
type Store struct {
	*files

	bucket *bucket
}

type files = objstore.Store

// bucket makes the requests.
type bucket struct {
	*objstore.Config

	name        string
	client      *s3.Client
	getter      *getter // nil: every GET is the SDK's
	keys        *keys   // nil: anonymous
	transport   *http.Transport
	guard       *objhttp.StallGuard
	sender      *sender
	payer       types.RequestPayer
	customerKey *customerKeys // nil: none
	gzip        atomic.Bool   // objects are asked for with Accept-Encoding: gzip
	bodies      bodies        // of listings
	keyNotation learned       // how the server writes keys into lists
	dirNotation learned       // and common prefixes
	versioning  atomic.Pointer[versioning]
	vendor      atomic.Int32  // as the last listing has shown
	checksum    atomic.Uint32 // of a PUT, as Abilities has last found: no probe may run between its HEAD and itself
	abortAll    bool          // Sweep aborts the uploads of other programs too
	probes      [5]*lazyProbe // by objstore.Request, and inheritance
}

var (
	_ ufs.Opener = Open
	_ interface {
		objstore.BatchDeleter
		objstore.Prober
		objstore.Sweeper
		objstore.Inheritor
		objstore.ACLHolder
	} = (*bucket)(nil)
)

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
	shared, err := objstore.NewConfig(cfg, scheme+set.bucket, set.prefix)
	if err != nil {
		return nil, err
	}
	shared.Pause, shared.Policy, shared.AbortAfter = backoff, set.policy, set.abortAfter
	b := &bucket{Config: shared, name: set.bucket, transport: buildable.GetTransport(), bodies: bodies{most: maxPageBody}, abortAll: set.abortAll}
	b.probes = [...]*lazyProbe{
		objstore.Puts: b.onTrial((*trial).puts), objstore.Uploads: b.onTrial((*trial).uploads),
		objstore.Copies: b.onTrial((*trial).copies), objstore.Deletes: b.onTrial((*trial).deletes),
		inheritance: b.onTrial((*trial).inheritance),
	}
	if err := b.setAccess(set); err != nil {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI, err)
	}
	objhttp.Tune(b.transport, set.connections)
	b.sender = newSender(b.transport, b.Limiter)
	b.guard = &objhttp.StallGuard{Next: b.sender, Limit: objhttp.StallTimeout}
	var rt http.RoundTripper = b.guard
	if cfg.Observer != nil {
		rt = &objhttp.Observed{Next: rt, Observer: cfg.Observer, Operation: operationOf}
	}
	if !set.anonymous {
		opened, isFirst := time.Now(), true
		b.keys = newKeys(ctx, func(ctx context.Context) (origin, error) {
			if isFirst && time.Since(opened) < refusalPause { // what was just read need not be read again
				isFirst = false
				return originOf(awsConfig), nil
			}
			c, err := loadConfig(ctx, set)
			return originOf(c), err
		})
		b.Credentials = func() any {
			if held := b.keys.current(); held != nil {
				return held
			}
			return nil
		}
	}
	b.client = b.newClient(awsConfig, set, &http.Client{Transport: &adopter{next: rt}, CheckRedirect: objhttp.KeepRedirects})
	o := b.client.Options()
	b.getter = newGetter(ctx, o, set.bucket, b.keys, rt)
	b.Endpoint = aws.ToString(o.BaseEndpoint)
	if b.customerKey != nil && !objhttp.KeepsSecrets(b.Endpoint) {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI,
			fmt.Errorf("an SSE-C key is sent over https only, not to %s", b.Endpoint))
	}
	if b.Endpoint == "" {
		b.Endpoint = "AWS in region " + o.Region
	}
	b.EqualParts = wantsEqualParts(b.Endpoint)
	return &Store{files: objstore.New(shared, b), bucket: b}, nil
}

// setAccess sets what goes with each request besides the signature.
func (b *bucket) setAccess(set settings) error {
	if set.requesterPays {
		b.payer = types.RequestPayerRequester
	}
	k, err := set.loadCustomerKey()
	if k != nil {
		b.customerKey = &customerKeys{load: set.loadCustomerKey, now: time.Now, held: k, loaded: time.Now()}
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

func (b *bucket) newClient(awsConfig aws.Config, set settings, client *http.Client) *s3.Client {
	return s3.NewFromConfig(awsConfig, func(o *s3.Options) {
		o.HTTPClient = client
		o.HTTPSignerV4 = newSigner()
		o.Credentials = aws.AnonymousCredentials{}
		if b.keys != nil {
			o.Credentials = b.keys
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
		o.Retryer = newRetryer(func(attempt int, err error) (time.Duration, error) { return b.Pause(attempt, err) })
		if b.Limiter != nil {
			o.APIOptions = append(o.APIOptions, limitAttempts(b.Limiter))
		}
		if b.keys != nil {
			o.APIOptions = append(o.APIOptions, b.keys.signAnew)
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
	b := s.bucket
	if b.keys == nil {
		return nil
	}
	if _, err := b.keys.take(ctx); err != nil {
		return b.Fail("open under-store", "", b.fail(ctx, err))
	}
	return nil
}

// Locations names a path by the endpoint that is in effect; see ufs.Locations.
func (s *Store) Locations(path string) []string {
	b := s.bucket
	server := strings.ToLower(strings.TrimRight(aws.ToString(b.client.Options().BaseEndpoint), "/"))
	return []string{strings.TrimSuffix("/"+url.PathEscape(server)+"@"+b.name+"/"+b.Key(path), "/")}
}

// CheckOrder refuses a directory bucket by its name, and any other by its first keys; see ufs.CheckOrder.
func (s *Store) CheckOrder(ctx context.Context) error {
	if name := s.bucket.name; strings.HasSuffix(name, "--x-s3") || strings.HasSuffix(name, "--xa-s3") { // the latter is an access point of one
		return objstore.Unordered()
	}
	return s.files.CheckOrder(ctx)
}

// Close closes the idle connections.
func (s *Store) Close() error {
	b := s.bucket
	if b.keys != nil {
		b.keys.close()
	}
	b.transport.CloseIdleConnections()
	b.sender.slow.CloseIdleConnections()
	return nil
}
