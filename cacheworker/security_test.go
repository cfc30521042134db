package cacheworker

import (
	"errors"
	"path"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

func TestEveryMethodIsForMasters(t *testing.T) {
	var methods []string
	for _, service := range []*grpc.ServiceDesc{&api.WorkerService_ServiceDesc, &api.ReplicaService_ServiceDesc} {
		for _, m := range service.Methods {
			methods = append(methods, "/"+service.ServiceName+"/"+m.MethodName)
		}
		for _, s := range service.Streams {
			methods = append(methods, "/"+service.ServiceName+"/"+s.StreamName)
		}
	}
	ofWorkers := []string{"RunLoadTask", "Replicate", "ReadExtents", "ReadRecords"}
	for _, mode := range []string{security.Permissive, security.Required} {
		r := newSecureRig(t, mode)
		callers := map[string]security.Transport{"plain": {}, "nobody": r.ca.Transport(security.Client, "")}
		for _, role := range security.Roles() {
			callers[string(role)] = r.ca.Transport(role, "x")
		}
		for who, as := range callers {
			cc, err := rpcconn.Dial(r.w.addresses.GetGrpc(), as.To(security.Worker))
			if err != nil {
				t.Fatal(err)
			}
			allowed := who == "master" || mode == security.Permissive && as.Identity().Role == ""
			for _, method := range methods {
				s, err := cc.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, method)
				if err != nil {
					t.Fatal(err)
				}
				_ = s.SendMsg(&emptypb.Empty{}) // the answer tells
				err = s.RecvMsg(&emptypb.Empty{})
				if errors.Is(err, errs.Permission) == (allowed || who == "worker" && slices.Contains(ofWorkers, path.Base(method))) {
					t.Errorf("%s: %s calls %s: %v", mode, who, method, err)
				}
			}
			cc.Close()
		}
		told := member{r.w}.HeartbeatRequest().GetSecurity()
		if told.GetMode() != mode || told.GetExpiresMs() == 0 || (len(told.GetPlain()) > 0) != (mode == security.Permissive) {
			t.Errorf("%s: the heartbeat tells %v", mode, told)
		}
	}
}

func TestHelloNamesTheCause(t *testing.T) {
	r := newSecureRig(t, security.Required)
	foreign := securitytest.New(t).Config(security.Worker, "x")
	r.expect("trust", true, r.ca.Trust(foreign.Dir))
	for cause, as := range map[string]security.Transport{
		"plain connections are refused": {},
		"no access token":               r.ca.Transport(security.Client, "x"),
		"unknown authority":             securitytest.Open(t, foreign, security.Worker),
	} {
		if _, err := r.connect("tcp", as, nil); !errors.Is(err, errs.Permission) || !strings.Contains(err.Error(), cause) {
			t.Errorf("want %q, got %v", cause, err)
		}
	}
}
