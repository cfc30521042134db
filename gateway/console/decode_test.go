package console

import (
	"fmt"
	"strings"
	"testing"

	"millrace/internal/testmode"
)

func TestLargeBodiesAreRefusedCheaply(t *testing.T) {
	var settings strings.Builder
	for i := 0; settings.Len() < maxBody-100; i++ {
		fmt.Fprintf(&settings, `"%x":"",`, i)
	}
	for what, c := range map[string]struct {
		body string
		into any
	}{
		"paths":    {`{"paths":[` + strings.Repeat(`"",`, maxBody/3-100) + `""]}`, new(load)},
		"settings": {`{"settings":{` + settings.String() + `"":""}}`, new(ruleSettings)},
	} {
		testmode.AllocatesAtMost(t, what, 3*maxBody, func() {
			if err := decode(strings.NewReader(c.body), c.into); err == nil || problemOf(err).Status != 413 {
				t.Errorf("%s: %v", what, err)
			}
		})
	}
}

func TestPunctuationInStringsIsNotCounted(t *testing.T) {
	var l load
	if err := decode(strings.NewReader(`{"paths":["\\","\"`+strings.Repeat(",:", 600_000)+`"]}`), &l); err != nil || len(l.Paths) != 2 {
		t.Errorf("%d paths, %v", len(l.Paths), err)
	}
}
