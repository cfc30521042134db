package s3fs

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials/ssocreds"

	"millrace/ufs"
)

// rotatingServer is an S3 server with the object "k", "data", that knows one
// access key and one session token at a time, and says of others what S3 says.
type rotatingServer struct {
	mu         sync.Mutex
	key, token string
	refusal    string // its code
	refused    int
}

func (s *rotatingServer) knows(key, token string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.key, s.token, s.refused = key, token, 0
}

func (s *rotatingServer) refusals() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.refused
}

// ServeHTTP answers as S3 does.
func (s *rotatingServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	good := strings.Contains(r.Header.Get("Authorization"), "Credential="+s.key+"/") && r.Header.Get("X-Amz-Security-Token") == s.token
	if !good {
		s.refused++
	}
	s.mu.Unlock()
	switch {
	case !good && s.refusal == "ExpiredToken":
		answerError(w, http.StatusBadRequest, s.refusal, "The provided token has expired.")
	case !good:
		answerError(w, http.StatusForbidden, s.refusal, "no")
	case r.URL.Query().Has("list-type") && r.URL.Query().Get("prefix") != "" && r.URL.Query().Get("prefix") != "k":
		fmt.Fprint(w, `<ListBucketResult></ListBucketResult>`)
	case r.URL.Query().Has("list-type"):
		fmt.Fprint(w, `<ListBucketResult><Contents><Key>k</Key><ETag>"v"</ETag><Size>4</Size></Contents></ListBucketResult>`)
	case r.Method == http.MethodHead:
		w.Header().Set("ETag", `"v"`)
		w.Header().Set("Content-Length", "4")
	default:
		answerObject(w, r, `"v"`, []byte("data"))
	}
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// keyServer answers with the keys that a file of the test names, as the services
// do that give keys for a token, and refuses tokens that the file does not hold.
func keyServer(t *testing.T, answer func(r *http.Request) string) string {
	t.Helper()
	return fakeEndpoint(t, func(w http.ResponseWriter, r *http.Request) {
		text := answer(r)
		if text == "" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprint(w, text)
	})
}

// rotations are the ways in which keys come from files. Each sets the environment
// and the options, and returns how the keys are written, "" being a file that is
// not whole.
func rotations() map[string]func(t *testing.T, home string, options map[string]string) (write func(key string)) {
	const text = "[%s]\naws_access_key_id=%s\naws_secret_access_key=x\naws_session_token=T%[2]s\n"
	static := func(t *testing.T, file, profile string) func(string) {
		t.Helper()
		return func(key string) {
			if key == "" {
				write(t, file, "["+profile+"]\naws_access_key_id=HA")
				return
			}
			write(t, file, fmt.Sprintf(text, profile, key))
		}
	}
	return map[string]func(t *testing.T, home string, options map[string]string) func(string){
		"the default profile": func(t *testing.T, home string, _ map[string]string) func(string) {
			t.Helper()
			return static(t, filepath.Join(home, "credentials"), "default")
		},
		"credentials_file": func(t *testing.T, home string, options map[string]string) func(string) {
			t.Helper()
			options[optCredentialsFile] = filepath.Join(home, "keys")
			return static(t, filepath.Join(home, "keys"), "default")
		},
		"profile": func(t *testing.T, home string, options map[string]string) func(string) {
			t.Helper()
			options[optProfile] = "other"
			write(t, filepath.Join(home, "credentials"), "[other]\n")
			return static(t, filepath.Join(home, "credentials"), "other")
		},
		"credential_process": func(t *testing.T, home string, _ map[string]string) func(string) {
			t.Helper()
			out := filepath.Join(home, "out.json")
			write(t, filepath.Join(home, "config"), "[default]\ncredential_process=cat "+out+"\n")
			return func(key string) {
				write(t, out, fmt.Sprintf(`{"Version":1,"AccessKeyId":%q,"SecretAccessKey":"x","SessionToken":"T%s"`, key, key)+strings.Repeat("}", min(1, len(key))))
			}
		},
		"web identity": func(t *testing.T, home string, _ map[string]string) func(string) {
			t.Helper()
			file := filepath.Join(home, "token")
			t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", file)
			t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/r")
			t.Setenv("AWS_ENDPOINT_URL_STS", keyServer(t, func(r *http.Request) string {
				token := r.PostFormValue("WebIdentityToken")
				if token == "" {
					return ""
				}
				return fmt.Sprintf(`<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>%s</AccessKeyId><SecretAccessKey>x</SecretAccessKey><SessionToken>T%[1]s</SessionToken><Expiration>%s</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, token, time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
			}))
			return func(key string) { write(t, file, key) }
		},
		"single sign-on": func(t *testing.T, home string, _ map[string]string) func(string) {
			t.Helper()
			write(t, filepath.Join(home, "config"),
				"[default]\nsso_session=s\nsso_account_id=1\nsso_role_name=r\n[sso-session s]\nsso_region=us-east-1\nsso_start_url=https://localhost/start\n")
			t.Setenv("AWS_ENDPOINT_URL_SSO", keyServer(t, func(r *http.Request) string {
				key := r.Header.Get("X-Amz-Sso_bearer_token")
				return fmt.Sprintf(`{"roleCredentials":{"accessKeyId":%q,"secretAccessKey":"x","sessionToken":"T%s","expiration":%d}}`,
					key, key, time.Now().Add(time.Hour).UnixMilli())
			}))
			file, err := ssocreds.StandardCachedTokenFilepath("s")
			if err != nil {
				t.Fatal(err)
			}
			return func(key string) {
				token, err := json.Marshal(map[string]string{"accessToken": key, "expiresAt": time.Now().Add(time.Hour).UTC().Format(time.RFC3339)})
				if err != nil {
					t.Fatal(err)
				}
				write(t, file, string(token)[:len(token)*min(1, len(key))])
			}
		},
	}
}

// TestRotatedKeys changes keys in the files of an open store.
func TestRotatedKeys(t *testing.T) {
	for name, prepare := range rotations() {
		t.Run(name, func(t *testing.T) {
			home := t.TempDir()
			noCredentials(t)
			t.Setenv("HOME", home)
			t.Setenv("AWS_CONFIG_FILE", filepath.Join(home, "config"))
			t.Setenv("AWS_SHARED_CREDENTIALS_FILE", filepath.Join(home, "credentials"))
			t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
			server := &rotatingServer{refusal: "InvalidAccessKeyId"}
			options := map[string]string{optEndpoint: fakeEndpoint(t, server.ServeHTTP), optRegion: "us-east-1"}
			write := prepare(t, home, options)
			write("A")
			server.knows("A", "TA")
			s := hasty(openStore(t, ufs.Config{URI: "s3://bucket", Options: options}))
			later := time.Duration(0)
			s.bucket.keys.now = func() time.Time { return time.Now().Add(later) }
			s.bucket.keys.grace = time.Minute // a busy machine may need more than refreshWait to read the files
			check := func(what string) {
				t.Helper()
				if err := getAll(t, s); err != nil {
					t.Errorf("%s: %v", what, err)
				}
				if info, err := s.Stat(t.Context(), "k"); err != nil || info.Size != 4 {
					t.Errorf("%s: %+v, %v", what, info, err)
				}
				if got := collectAll(t, s, "", ufs.ListOptions{}); len(got) != 1 {
					t.Errorf("%s: the list has %q", what, got)
				}
			}
			check("the first keys")

			write("")
			later += 2 * keysAge
			check("half a file")
			if n := server.refusals(); n > 0 {
				t.Errorf("half a file: %d requests were refused", n)
			}

			write("B")
			if name != "credential_process" { // whose keys are good until they are refused
				later += 2 * keysAge
				server.knows("B", "TB")
				check("changed keys")
				if n := server.refusals(); n > 0 {
					t.Errorf("changed keys: %d requests were refused", n)
				}
			}

			for i, refusal := range []string{"InvalidAccessKeyId", "ExpiredToken", "SignatureDoesNotMatch"} {
				key := fmt.Sprintf("C%d", i)
				later += keysAge - time.Second // too early for a look without a reason
				server.refusal = refusal
				write(key)
				server.knows(key, "T"+key)
				if info, err := s.Stat(t.Context(), "k"); err != nil || info.Size != 4 { // a HEAD, which is not told why
					t.Errorf("%s: %+v, %v", refusal, info, err)
				}
				check(refusal)
				if s.bucket.getter.off.Load() {
					t.Error("the refusal of keys was taken for one of our requests")
				}
			}
		})
	}
}

// TestOutputStaysSecret has a program that gives keys, and says more than that.
func TestOutputStaysSecret(t *testing.T) {
	home := t.TempDir()
	noCredentials(t)
	for name, text := range map[string]string{
		"out":    `{"Version":1,"AccessKeyId":"A","SecretAccessKey":"hunter2","SessionToken":"hunter3"}` + "\nan update is available\n",
		"config": "[default]\ncredential_process=cat " + filepath.Join(home, "out") + "\n",
	} {
		if err := os.WriteFile(filepath.Join(home, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("AWS_CONFIG_FILE", filepath.Join(home, "config"))
	s := openStore(t, ufs.Config{URI: "s3://bucket", Options: map[string]string{optEndpoint: "http://127.0.0.1:1"}})
	err := getAll(t, s)
	if err == nil || strings.Contains(err.Error(), "hunter") || !strings.Contains(err.Error(), "credential_process: invalid character 'a' after") {
		t.Errorf("the error is %v", err)
	}
}

// TestKeysOfTheMachine has a metadata service with keys for who names none.
func TestKeysOfTheMachine(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	noCredentials(t)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", fakeEndpoint(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPut:
			w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "21600")
			fmt.Fprint(w, "token")
		case strings.HasSuffix(r.URL.Path, "/role"):
			fmt.Fprintf(w, `{"Code":"Success","AccessKeyId":"MACHINE","SecretAccessKey":"x","Token":"T","Expiration":%q}`,
				time.Now().Add(6*time.Hour).UTC().Format(time.RFC3339))
		default:
			fmt.Fprint(w, "role")
		}
	}))
	s := openStore(t, ufs.Config{URI: "s3://bucket", Options: map[string]string{optEndpoint: "http://127.0.0.1:1"}})
	later := time.Duration(0)
	s.bucket.keys.now = func() time.Time { return time.Now().Add(later) }
	keys := func(id string) string {
		return "[default]\naws_access_key_id=" + id + "\naws_secret_access_key=x\n"
	}
	for _, step := range []struct{ text, want string }{
		{"", "MACHINE"},
		{keys("A"), "A"},
		{"", "A"}, // a file that is about to be written
		{"[default]\naws_access_key_id=B\n", "A"},
		{keys("B"), "B"},
	} {
		write(t, file, step.text)
		later += 2 * keysAge
		wantKeys(t, s.bucket.keys, step.want)
	}
}
