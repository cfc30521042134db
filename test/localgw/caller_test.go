package localgw

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/blockio"
	"millrace/internal/protocol"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
	"millrace/internal/testenv"
	"millrace/test/hosts"
)

// caller tries a cluster: a user of this host without credentials, unless more than the first two fields are set.
type caller struct {
	master string // its gRPC address
	uid    int

	far     *hosts.Network     // it is on the host farHost of this network
	dir     string             // the security.dir of its commands
	through security.Transport // has the same files
	token   string
	keys    aws.Credentials // for S3
	pass    []byte          // an access token for workers
}

const farHost = "far"

// connect calls dial where and as who the caller is.
func connect[T any](u caller, dial func() (T, error)) (conn T, err error) {
	if u.far == nil {
		return testenv.AsUser(u.uid, dial)
	}
	err = u.far.Do(farHost, func() (err error) { conn, err = dial(); return err })
	return conn, err
}

func (s *site) user(uid int) caller { return caller{master: s.Addresses()[0], uid: uid} }

func (u caller) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return connect(u, func() (net.Conn, error) { return u.through.To(security.AnyRole).Dial(ctx, network, address) })
}

func (u caller) command(ctx context.Context, line string, env ...string) error {
	program, err := os.Open(binary) // whose directory is closed to other users
	if err != nil {
		return err
	}
	defer program.Close()
	cmd := exec.CommandContext(ctx, "/proc/self/fd/3", strings.Fields(strings.ReplaceAll(line, "UID", fmt.Sprint(u.uid)))...)
	cmd.Dir, cmd.ExtraFiles, cmd.Stdin = "/", []*os.File{program}, strings.NewReader("new")
	cmd.Env = append([]string{"HOME=/nonexistent", "MILLRACE_MASTERS=" + u.master}, env...)
	cmd.SysProcAttr = credentialOf(u.uid)
	if u.dir != "" {
		cmd.Env = append(cmd.Env, "MILLRACE_SECURITY_DIR="+u.dir)
	}
	run := cmd.CombinedOutput
	if u.far != nil {
		run = func() ([]byte, error) { return connect(u, cmd.CombinedOutput) }
	}
	if out, err := run(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func (u caller) request(ctx context.Context, address, method, page string) error {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+address+page, nil)
	if err != nil {
		return err
	}
	if isS3 := strings.HasPrefix(page, "/all"); isS3 && u.keys.HasKeys() {
		r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
		if err := v4.NewSigner().SignHTTP(ctx, u.keys, r, "UNSIGNED-PAYLOAD", "s3", "us-east-1", time.Now()); err != nil {
			return err
		}
	} else if !isS3 && u.token != "" {
		r.Header.Set("Authorization", "Bearer "+u.token)
	}
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: u.dial, DialTLSContext: u.dial}}).Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

func (u caller) call(ctx context.Context, address, method string) error {
	cc, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUserAgent(fmt.Sprint("millrace/", protocol.Number)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return u.dial(ctx, "tcp", address) }))
	if err != nil {
		return err
	}
	defer cc.Close()
	if u.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+u.token)
	}
	return rpcerr.FromStatus(cc.Invoke(ctx, method, &api.GetPassRequest{}, &api.GetPassRequest{})) // any empty message
}

func (u caller) dialWorker(ctx context.Context, network, address string) (*blockio.Conn, error) {
	cfg := blockio.DefaultClientConfig()
	cfg.Security, cfg.Token = u.through, u.pass
	return connect(u, func() (*blockio.Conn, error) { return blockio.Dial(ctx, network, address, cfg) })
}

// writeAtWorker goes past the masters, which the SDK would ask first.
func (u caller) writeAtWorker(ctx context.Context, address string) error {
	c, err := u.dialWorker(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	head, err := proto.Marshal(&api.DraftRequest{Op: api.DraftOp_DRAFT_OP_DISCARD, Id: rand.Text(), Path: []byte("/new")})
	if err != nil {
		return err
	}
	return failure(c.Write(ctx, head, nil, make([]byte, 4096)))
}

// speakRaft returns what the master says to a peer who sends nothing but an opening. With certificates,
// a master waits for the first byte.
func (u caller) speakRaft(ctx context.Context, address string, opening ...byte) error {
	nc, err := u.dial(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer nc.Close()
	if _, err = nc.Write(opening); err != nil {
		return err
	}
	_ = nc.(interface{ CloseWrite() error }).CloseWrite() // the master may have hung up
	said, err := io.ReadAll(nc)
	if len(said) > 0 {
		err = errors.New(string(said))
	}
	return err
}
