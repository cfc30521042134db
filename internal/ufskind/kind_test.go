package ufskind

import (
	"reflect"
	"testing"
)

func TestUndeclaredKindPromisesNothing(t *testing.T) {
	if got := Of("s3x://bucket/file://"); !reflect.DeepEqual(got, Kind{Scheme: "s3x"}) {
		t.Errorf("got %+v", got)
	}
}

func TestSplit(t *testing.T) {
	for uri, want := range map[string][2]string{
		"s3://b": {"b", ""}, "s3://b/": {"b", ""}, "s3://b/a%20?#/c:/": {"b", "a%20?#/c:"}, "hdfs://nn:1/d": {"nn:1", "d"}, "native:": {},
	} {
		if authority, prefix := Split(uri); [2]string{authority, prefix} != want {
			t.Errorf("%s: got %q and %q", uri, authority, prefix)
		}
	}
}

// Only options with this role are confined to security.local_roots.
func TestPathsOfTheHostAreMarked(t *testing.T) {
	for _, o := range AllOptions() {
		if (o.Value == "FILE" || o.Value == "DIR") != (o.Roles&HostPath != 0) {
			t.Errorf("%s=%s has the roles %b", o.Key, o.Value, o.Roles)
		}
	}
}
