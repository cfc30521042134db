package sample

import (
	"os"
	"testing"

	"millrace/internal/testmode"
)

func TestPass(*testing.T)    {}
func TestFail(t *testing.T)  { t.Error("wrong") }
func TestSkip(t *testing.T)  { t.Skip("no server") }
func TestLong(t *testing.T)  { testmode.Long(t) }
func TestAlone(t *testing.T) { testmode.Alone(t); t.Error("it ran") }

func TestBulk(t *testing.T) {
	size := testmode.Bulk(t, "quick", "full")
	t.Errorf("%s, race %v, program %s", size, testmode.Race, os.Getenv("MILLRACE_BINARY"))
}
