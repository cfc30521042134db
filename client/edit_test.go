package client

import (
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
)

// interruptedEditor is a leader that fails after it has begun a change, and answers the
// repetition that tells it so.
type interruptedEditor struct {
	api.UnimplementedWriteServiceServer
}

func (interruptedEditor) Edit(s grpc.BidiStreamingServer[api.EditRequest, api.EditReply]) error {
	r, err := s.Recv()
	if err != nil {
		return err
	}
	if string(r.GetFound().GetTag()) == r.GetId() {
		return s.Send(&api.EditReply{})
	}
	if err := s.Send(&api.EditReply{Found: &api.EditFound{Tag: []byte(r.GetId())}}); err != nil {
		return err
	}
	_, err = s.Recv()
	return errors.Join(err, errs.Unavailable)
}

func TestEditIsRepeatedWithWhatWasFound(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(rpcconn.ServerOptions(security.Transport{})...)
	api.RegisterWriteServiceServer(s, interruptedEditor{})
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Serve(l) })
	defer wg.Wait()
	defer s.Stop()
	c := dial(t, []string{l.Addr().String()})
	c.Remember([]*Entry{{Path: "/f", Ticket: &block.Ticket{}, Asked: time.Now(), ValidUntil: time.Now().Add(time.Hour)}})
	if c.Known("/f") == nil {
		t.Fatal("the file is not known")
	}
	if err := c.Remove(t.Context(), "/f", RemoveOptions{}); err != nil || c.Known("/f") != nil {
		t.Errorf("it failed, or the client still believes in the file: %v", err)
	}
}
