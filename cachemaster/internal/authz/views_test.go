package authz

import (
	"testing"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/must"
)

// Sizes of a native under-store are for those who may read all of it. All answers share the survey.
func TestViewOfNativeHealth(t *testing.T) {
	c := &Caller{Rights: access.Rights{Grants: []access.Grant{{Path: "/hers", Level: access.Read}, {Path: "/shared/ann", Level: access.Write}}}}
	survey := &api.NativeHealth{Volumes: []*api.VolumeHealth{{Path: []byte("/hidden")}, {Path: []byte("/hers")}, {Path: []byte("/shared")}}}
	reply := &api.StatusReply{Native: survey}
	must.OK(t, c.view(&api.StatusRequest{}, reply))
	if got := reply.GetNative().GetVolumes(); len(got) != 1 || string(got[0].GetPath()) != "/hers" {
		t.Errorf("she sees %v", got)
	}
	if len(survey.GetVolumes()) != 3 {
		t.Errorf("the survey was changed: %v", survey)
	}
	reply = &api.StatusReply{}
	if must.OK(t, c.view(&api.StatusRequest{}, reply)); reply.GetNative() != nil {
		t.Errorf("without a survey she sees %v", reply.GetNative())
	}
}
