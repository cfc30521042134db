package client

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
)

// noticeMaster sends its one invalidation to a client that has the one before, and nothing else.
type noticeMaster struct {
	api.UnimplementedNoticeServiceServer

	notice *api.FollowReply
	begin  <-chan struct{}
}

func (m *noticeMaster) Follow(s grpc.BidiStreamingServer[api.FollowRequest, api.FollowReply]) error {
	<-m.begin
	for {
		r, err := s.Recv()
		if err == nil && r.GetHeardIndex()+1 == m.notice.GetIndex() {
			err = s.Send(m.notice)
		}
		if err != nil {
			return err
		}
	}
}

// TestNoticesResumeAtAnotherMaster has a master that refuses, one that falls
// silent, and one that has the rest.
func TestNoticesResumeAtAnotherMaster(t *testing.T) {
	t.Parallel()
	cfg, begin := DefaultConfig(), make(chan struct{})
	for _, notice := range []*api.FollowReply{nil, {Index: 1, Paths: [][]byte{[]byte("/f")}}, {Index: 2, Trees: [][]byte{[]byte("/d")}}} {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := grpc.NewServer()
		if notice != nil {
			api.RegisterNoticeServiceServer(s, &noticeMaster{notice: notice, begin: begin})
		}
		go func() { _ = s.Serve(l) }()
		t.Cleanup(s.Stop)
		cfg.Masters = append(cfg.Masters, l.Addr().String())
	}
	c, err := Dial(t.Context(), cfg, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	entry := func(p string) *Entry {
		return &Entry{Path: p, Ticket: &block.Ticket{}, Asked: time.Now(), ValidUntil: time.Now().Add(time.Hour)}
	}
	c.Remember([]*Entry{entry("/f"), entry("/other")})
	underWay := entry("/d/late")
	heard := make(chan Notice, 2)
	defer c.OnNotice(func(n Notice) { heard <- n })()
	close(begin)
	<-heard
	<-heard
	c.Remember([]*Entry{underWay, entry("/d/after")})
	for p, want := range map[string]bool{"/f": false, "/d/late": false, "/other": true, "/d/after": true} {
		if known := c.Known(p) != nil; known != want {
			t.Errorf("%s is known: %v", p, known)
		}
	}
	if seen := c.masters.SeenIndex(); seen != 2 {
		t.Errorf("the leader may answer from index %d", seen)
	}
}
