package console

import (
	"bytes"
	"flag"
	"os"
	"testing"
)

var update = flag.Bool("update", false, "write docs/openapi.json")

func TestOpenAPIFileIsCurrent(t *testing.T) {
	const file = "../../docs/openapi.json"
	want, err := OpenAPI()
	if err == nil && *update {
		err = os.WriteFile(file, want, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s is not current (%v): go test ./gateway/console -update", file, err)
	}
}
