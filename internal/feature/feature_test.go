package feature

import (
	"regexp"
	"testing"
)

// TestNames: names are unique, and read well in a message and a JSON field.
func TestNames(t *testing.T) {
	t.Parallel()
	form := regexp.MustCompile(`^[a-z]+(-[a-z0-9]+)*$`)
	seen := map[string]bool{}
	for i, name := range Names() {
		f, ok := Find(name)
		if !ok || f.Name != name || f.Name != All()[i].Name {
			t.Errorf("Find(%q) = %v, %v", name, f, ok)
		}
		if !form.MatchString(name) || seen[name] || f.Does == "" {
			t.Errorf("%+v: want a new name of small letters, and what it does", f)
		}
		for _, key := range f.Options {
			if OfOption(key) != f.Name || !f.Workers {
				t.Errorf("option %s is of %q; workers open under-stores, so they must know %s", key, OfOption(key), f.Name)
			}
		}
		seen[name] = true
	}
	if f, ok := Find("none"); ok || OfOption("none") != "" {
		t.Errorf("Find of a name that there is not: %v", f)
	}
}
