package s3fs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/logincreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/ssocreds"
)

// Bounds on how long keys are waited for.
const (
	// machineTimeout is short, since outside of EC2 the metadata service does not
	// answer.
	machineTimeout = 5 * time.Second
	// sourceTimeout lets a credential_process take a minute.
	sourceTimeout = 75 * time.Second
)

// credentialsError says that there is no one to sign as. It keeps the text of
// its cause alone, so that the SDK's retryer does not take a metadata service
// that cannot be reached for a reason to ask again.
type credentialsError struct{ text string }

func (e *credentialsError) Error() string { return "no credentials: " + e.text }

// RetryableError tells the SDK's retryer to give up.
func (*credentialsError) RetryableError() bool { return false }

// origin is a credentials provider, with a snapshot of the files that configure it.
type origin struct {
	provider aws.CredentialsProvider
	profile  config.SharedConfig
	tokens   []string // the content of the token files that are exchanged for keys
}

func originOf(c aws.Config) origin {
	o := origin{provider: c.Credentials}
	var files []string
	for _, source := range c.ConfigSources {
		switch source := source.(type) {
		case config.EnvConfig:
			files = append(files, source.WebIdentityTokenFilePath)
		case config.SharedConfig:
			o.profile = source
			for p := &source; p != nil; p = p.Source {
				files = append(files, tokenFiles(p)...)
			}
		}
	}
	for _, name := range files {
		if name == "" {
			continue
		}
		text, err := os.ReadFile(name)
		if err != nil {
			text = nil // a provider that needs it reports the error
		}
		o.tokens = append(o.tokens, string(text))
	}
	return o
}

// tokenFiles names the files that a profile gets keys for; "" is none.
func tokenFiles(p *config.SharedConfig) []string {
	files := []string{p.WebIdentityTokenFile}
	login := p.SSOStartURL
	if p.SSOSession != nil {
		login = p.SSOSession.Name
	}
	if login != "" {
		name, err := ssocreds.StandardCachedTokenFilepath(login)
		if err == nil {
			files = append(files, name)
		}
	}
	if p.LoginSession != "" {
		dir := os.Getenv("AWS_LOGIN_CACHE_DIRECTORY") //nolint:forbidigo // as the SDK does
		name, err := logincreds.StandardCachedTokenFilepath(p.LoginSession, dir)
		if err == nil {
			files = append(files, name)
		}
	}
	return files
}

// same reports whether the files say the same.
func (o origin) same(other origin) bool {
	return slices.Equal(o.tokens, other.tokens) && reflect.DeepEqual(o.profile, other.profile)
}

// isMachine reports whether the keys are those that the metadata service has for
// the machine, which is the last that the SDK's chain tries.
func (o origin) isMachine() bool {
	return aws.IsCredentialsProvider(o.provider, (*ec2rolecreds.Provider)(nil))
}

// ask returns keys, or says clearly that there are none.
func (o origin) ask(ctx context.Context) (aws.Credentials, error) {
	if o.provider == nil {
		return aws.Credentials{}, &credentialsError{text: "none are configured"}
	}
	limit := sourceTimeout
	if o.isMachine() {
		limit = machineTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	v, err := o.provider.Retrieve(ctx)
	switch {
	case err == nil:
		return v, nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return aws.Credentials{}, &credentialsError{text: fmt.Sprintf("the AWS SDK's chain found none within %v", limit)}
	default:
		return aws.Credentials{}, &credentialsError{text: whyNone(err)}
	}
}

// whyNone says why a provider has no keys. If the SDK cannot parse a program's output, its
// error quotes all of it, keys included, so only the cause is passed on.
func whyNone(err error) string {
	program, ok := errors.AsType[*processcreds.ProviderError](err)
	if !ok {
		return err.Error()
	}
	return "credential_process: " + cmp.Or(errors.Unwrap(program.Err), program.Err).Error()
}

// envCredentials reads the keys from the environment variables that the
// options name.
type envCredentials struct{ accessKey, secretKey, sessionToken string }

// Retrieve returns the credentials to sign with.
func (e envCredentials) Retrieve(context.Context) (aws.Credentials, error) {
	v := aws.Credentials{Source: "environment variables named by options"}
	for _, key := range []struct {
		env string
		to  *string
	}{{e.accessKey, &v.AccessKeyID}, {e.secretKey, &v.SecretAccessKey}, {e.sessionToken, &v.SessionToken}} {
		if key.env == "" {
			continue // keys that last have no token
		}
		*key.to = os.Getenv(key.env) //nolint:forbidigo // the option names the variable: secrets are named, never passed
		if *key.to == "" {
			return aws.Credentials{}, fmt.Errorf("the environment variable %s is not set in this process", key.env)
		}
	}
	return v, nil
}
