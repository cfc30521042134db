package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"millrace/internal/errs"
)

const (
	accountDir  = "/var/run/secrets/kubernetes.io/serviceaccount/"
	callTimeout = time.Minute
	maxAnswer   = 4 << 20 // a Secret holds at most 1 MiB
)

// files are the data of a Secret, by key.
type files map[string][]byte

// secrets reads and writes those of one namespace. For these two calls, client-go is too large a dependency.
type secrets struct {
	url  string
	http http.Client
}

// inCluster uses the service account of this pod.
func inCluster(server, namespace string) (*secrets, error) {
	authority, err := os.ReadFile(accountDir + "ca.crt")
	if err != nil {
		return nil, errs.E(errs.Invalid, "find the Kubernetes API", "", err).WithHint("this command runs in a pod of the Helm chart")
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return &secrets{
		url:  "https://" + server + "/api/v1/namespaces/" + namespace + "/secrets/",
		http: http.Client{Timeout: callTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}, nil
}

// get returns nil if the Secret does not exist.
func (s *secrets) get(ctx context.Context, name string) (files, error) {
	data, status, err := s.call(ctx, http.MethodGet, name, nil)
	if status == http.StatusNotFound {
		err = nil
	}
	return data, errs.Wrap(err, "read the Secret", name)
}

// put is a server-side apply, the one way to create a Secret that a Role can limit to certain names.
func (s *secrets) put(ctx context.Context, name string, data files) error {
	body, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "Secret", "metadata": map[string]string{"name": name}, "data": data})
	if err == nil {
		_, _, err = s.call(ctx, http.MethodPatch, name+"?fieldManager=millrace&force=true", body)
	}
	return errs.Wrap(err, "write the Secret", name)
}

func (s *secrets) call(ctx context.Context, method, path string, body []byte) (_ files, status int, _ error) {
	token, err := os.ReadFile(accountDir + "token") // which the kubelet rotates
	if err != nil {
		return nil, 0, err
	}
	r, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, 0, err
	}
	r.Header.Set("Authorization", "Bearer "+string(token))
	r.Header.Set("Content-Type", "application/apply-patch+yaml")
	response, err := s.http.Do(r)
	if err != nil {
		return nil, 0, err
	}
	defer response.Body.Close()
	answer := struct {
		Data    files  `json:"data"`
		Message string `json:"message"` // of a refusal
	}{Data: files{}}
	err = json.NewDecoder(io.LimitReader(response.Body, maxAnswer)).Decode(&answer)
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, response.StatusCode, fmt.Errorf("%s: %s", response.Status, answer.Message)
	}
	return answer.Data, response.StatusCode, err
}
