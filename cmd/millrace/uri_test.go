package main

import (
	"strings"
	"testing"
)

func TestURIsAsPeoplePasteThem(t *testing.T) {
	const lake = "abfss://box@acct.dfs.core.windows.net"
	for uri, want := range map[string]string{
		"https://acct.blob.core.windows.net/box/a%20b/": lake + "/a b",
		"https://acct.dfs.core.windows.net/box?x=y#z":   lake,
		"wasbs://box@acct.blob.core.windows.net/50%25":  lake + "/50%25",
		"abfs://acct.dfs.core.windows.net/box/a":        lake + "/a",
		"az://acct.blob.core.windows.net/box/a":         lake + "/a",
		lake + "/a.blob.b/c":                            lake + "/a.blob.b/c",
		"https://acct.blob.core.chinacloudapi.cn/box":   "abfss://box@acct.dfs.core.chinacloudapi.cn",
		"azure://box/a": "az://box/a",
		"gcs://box/a":   "gs://box/a",
		"https://storage.googleapis.com/box/a%2Bb":                                     "gs://box/a+b",
		"https://storage.cloud.google.com/box/a?authuser=1":                            "gs://box/a",
		"https://my.box.storage.googleapis.com/a":                                      "gs://my.box/a",
		"https://console.cloud.google.com/storage/browser/box/a;tab=objects?project=p": "gs://box/a",
		"file:///srv/a?sig=b":                                                          "file:///srv/a?sig=b",
	} {
		if got, err := checkURI(uri); err != nil || got != want {
			t.Errorf("%q is taken as %q, %v", uri, got, err)
		}
	}
	for _, uri := range []string{
		"https://acct.blob.core.windows.net/box?sv=1&sig=secret", "az://box/a?sig=secret", "acct.blob.core.windows.net/box?sig=secret",
		"https://storage.googleapis.com/box/a?X-Goog-Signature=secret", "https://box.s3.amazonaws.com/a?a=b&X-Amz-Signature=secret",
		"AccountName=acct;AccountKey=secret", "BlobEndpoint=https://acct.blob.core.windows.net/;SharedAccessSignature=sig=secret",
	} {
		if got, err := checkURI(uri); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q is taken as %q, %v", uri, got, err)
		}
	}
	if got := errorText(usagef("%q is no path", "https://a/b?sv=1&sig=secret&sp=r")); got != `"https://a/b?sv=1&sig=REDACTED&sp=r" is no path` {
		t.Error(got)
	}
}

// TestURIsAreTakenAsTheyAre has names of under-stores that a URL could not
// hold, and hosts that no name excuses.
func TestURIsAreTakenAsTheyAre(t *testing.T) {
	for _, uri := range []string{"s3://b/50% off", "s3://b/%zz/a+b", "s3://b/a?b#c", "file:///srv/100%", "hdfs://nn:8020/%", "s3://b/a@b:c"} {
		if got, err := checkURI(uri); err != nil || got != uri {
			t.Errorf("%q is taken as %q, %v", uri, got, err)
		}
	}
	for _, uri := range []string{"s3://%zz/a", "s3://user:secret@b/50%", "50%/x", "://b"} {
		if got, err := checkURI(uri); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q is taken as %q, %v", uri, got, err)
		}
	}
}
