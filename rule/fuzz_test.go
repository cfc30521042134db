package rule

import "testing"

// FuzzSetting: a setting that is accepted is stored as given, is read back with sound terms, and can be removed.
func FuzzSetting(f *testing.F) {
	for key, value := range map[string]string{Pin: "ssd", Expire: "7d", Then: "refresh", Quota: "1.5GiB", Admit: "*.{a,b},<=1MiB", Skip: `>1g,/t\,/**`} {
		f.Add(key, value)
	}
	f.Fuzz(func(t *testing.T, key, value string) {
		r, err := Rule{Path: "/d", Settings: map[string]string{Expire: "1h"}}.With(map[string]string{key: value})
		if err != nil {
			return
		}
		terms, err := Terms{}.under(r)
		if err != nil || r.Settings[key] != value || terms.Quota < 0 || terms.Expire != 0 && terms.Expire < minExpire {
			t.Errorf("%+v has the terms %+v, %v", r, terms, err)
		}
		if refusing := terms.Refuses("/d/f", 1); refusing != "" && refusing != key {
			t.Errorf("%+v refuses a file by %s", r, refusing)
		}
		without, err := r.With(map[string]string{key: "", Expire: ""})
		if err != nil || len(without.Settings) > 0 {
			t.Errorf("%+v is left, %v", without, err)
		}
	})
}
