package k8s_test

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"millrace/internal/must"
	"millrace/internal/testenv"
)

type object = map[string]any

// at returns what is at a path of keys, or nil.
func at(v any, path string) any {
	for key := range strings.SplitSeq(path, ".") {
		m, _ := v.(object)
		v = m[key]
	}
	return v
}

func list(v any, path string) []any {
	l, _ := at(v, path).([]any)
	return l
}

// validator returns a function that runs kubeconform on manifests. Its schemas are made
// from those that the projects publish in their Go modules, so that it needs no network.
func validator(t *testing.T) func(manifests string) (string, error) {
	t.Helper()
	kubeconform, sources, dir := testenv.Tool(t, "kubeconform"), testenv.Tool(t, "k8s-schemas"), t.TempDir()
	save := func(name string, schema any) {
		b, err := json.Marshal(schema)
		must.OK(t, err)
		write(t, filepath.Join(dir, strings.ToLower(name)+".json"), b)
	}
	var api object
	must.OK(t, json.Unmarshal(read(t, sources+"/swagger.json"), &api))
	definitions := api["definitions"].(object)
	for _, name := range []string{"util.intstr.IntOrString", "api.resource.Quantity"} {
		definitions["io.k8s.apimachinery.pkg."+name] = object{"type": []any{"string", "number"}}
	}
	for name, d := range definitions {
		if kinds := list(d, "x-kubernetes-group-version-kind"); len(kinds) == 1 && at(kinds[0], "version") == "v1" {
			used := object{}
			schema := object{"$ref": "#/definitions/" + name, "definitions": used}
			tighten(schema, definitions, used)
			save(at(kinds[0], "kind").(string)+"-v1", schema)
		}
	}
	files, err := filepath.Glob(sources + "/*.yaml")
	must.OK(t, err)
	for _, file := range files {
		var crd object
		must.OK(t, yaml.Unmarshal(read(t, file), &crd))
		for _, v := range list(crd, "spec.versions") {
			schema := at(v, "schema.openAPIV3Schema")
			tighten(schema, nil, nil)
			save(at(crd, "spec.names.kind").(string)+"-"+at(v, "name").(string), schema)
		}
	}
	return func(manifests string) (string, error) {
		cmd := exec.Command(kubeconform, "-strict", "-summary", "-schema-location", dir+"/{{.ResourceKind}}-{{.ResourceAPIVersion}}.json")
		cmd.Stdin = strings.NewReader(manifests)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
}

// tighten has a schema refuse unknown fields, and enters the definitions that it uses.
func tighten(schema any, definitions, used object) {
	s, ok := schema.(object)
	if !ok {
		return
	}
	delete(s, "description")
	if ref, ok := s["$ref"].(string); ok {
		if name := filepath.Base(ref); used[name] == nil {
			used[name] = definitions[name]
			tighten(used[name], definitions, used)
		}
	}
	properties, _ := s["properties"].(object)
	for _, p := range properties {
		s["additionalProperties"] = false
		tighten(p, definitions, used)
	}
	tighten(s["items"], definitions, used)
	tighten(s["additionalProperties"], definitions, used)
}
