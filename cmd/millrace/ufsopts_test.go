package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/redact"
	"millrace/internal/ufskind"
	"millrace/launch"
	"millrace/ufs"
)

// The help has every option that under-stores know, and no other.
func TestUFSOptionsAreDocumented(t *testing.T) {
	var known []string
	for _, uri := range []string{"s3://bucket", "az://container", "gs://bucket", "hdfs://namenode", ufs.NativeURI} {
		_, err := launch.UnderStores().Open(t.Context(), ufs.Config{URI: uri, Options: map[string]string{"nonsense": "1"}})
		if err == nil {
			t.Fatalf("%s: an unknown option was taken", uri)
		}
		_, list, ok := strings.Cut(err.Error(), "known are ")
		if !ok {
			t.Fatalf("the error names no options: %v", err)
		}
		known = append(known, strings.Split(list, ", ")...)
	}
	slices.Sort(known)
	want := slices.Compact(known)

	var help []string
	for _, m := range regexp.MustCompile(`(?m)^  (\w+)=`).FindAllStringSubmatch(ufsOptionsHelp(), -1) {
		help = append(help, m[1])
	}
	slices.Sort(help)
	if d := cmp.Diff(want, slices.Compact(help)); d != "" {
		t.Errorf("the help (-known +there)\n%s", d)
	}
}

func TestEveryAdapterIsDeclared(t *testing.T) {
	for scheme := range launch.UnderStores() {
		if !slices.ContainsFunc(ufskind.All(), func(k ufskind.Kind) bool { return k.Scheme == scheme || slices.Contains(k.Aliases, scheme) }) {
			t.Errorf("internal/ufskind lacks %s", scheme)
		}
	}
}

func TestPythonKnowsTheKinds(t *testing.T) {
	text := `"""Made from internal/ufskind: go test ./cmd/millrace -run TestPythonKnowsTheKinds -update."""` + "\n\n"
	set := func(name string, members []string) {
		text += name + " = {\n    \"" + strings.Join(members, "\",\n    \"") + "\",\n}\n"
	}
	with := func(role ufskind.Role) []string {
		return slices.Compact(slices.Sorted(slices.Values(ufskind.Keys(slices.DeleteFunc(ufskind.AllOptions(), func(o ufskind.Option) bool { return o.Roles&role == 0 })))))
	}
	var objectStores []string
	variables := "# What the variables that locate a kind, and those that sign in there, begin with.\nVARIABLES = {\n"
	for _, k := range ufskind.All() {
		for _, scheme := range append([]string{k.Scheme}, k.Aliases...) {
			if !k.FileSystem {
				objectStores = append(objectStores, scheme)
			}
			if k.LocatedBy != "" {
				variables += fmt.Sprintf("    %q: (\n        %q,\n        %q,\n    ),\n", scheme, k.LocatedBy, k.AuthorizedBy)
			}
		}
	}
	set("OBJECT_STORES", objectStores)
	set("LOCATING", with(ufskind.Locates))
	set("IDENTIFYING", with(ufskind.Identifies))
	set("WRITING", with(ufskind.Writes))
	set("PATHS", with(ufskind.HostPath))
	spellings := "# How other tools write URIs, and what Millrace binds for them.\nSPELLINGS = [\n"
	for _, k := range ufskind.All() {
		for _, s := range k.Spellings {
			spellings += "    (\n        r\"" + s.Pattern + "\",\n        r\"" + strings.NewReplacer("${", `\g<`, "}", ">").Replace(s.URI) + "\",\n    ),\n"
		}
	}
	golden(t, "../../sdk/python/src/millrace/_kinds.py", []byte(text+variables+"}\n"+spellings+"]\nSIGNATURE = r'"+redact.Signature+"'\n"))
}
