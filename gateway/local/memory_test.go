package local

import (
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"

	"millrace/internal/testmode"
)

func TestRequestTakesMemoryAsItArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, connect := servePipes(t, idleShare)
		c := connect()
		testmode.AllocatesAtMost(t, "a header alone", maxRequest/4, func() {
			if _, err := c.Write(binary.LittleEndian.AppendUint64(nil, maxRequest)); err != nil {
				t.Error(err)
			}
			synctest.Wait()
		})
	})
}

func TestLongListsAreRefusedCheaply(t *testing.T) {
	for _, field := range []string{"files", "items", "paths", "entries"} {
		text := []byte(`{"` + field + `":[` + strings.Repeat("{},", maxRequest/3-10) + "{}]}")
		testmode.AllocatesAtMost(t, field, maxRequest/2, func() {
			if _, err := parseRequest(text); err == nil {
				t.Errorf("%s is accepted", field)
			}
		})
	}
}
