package sample

import (
	"testing"

	"millrace/internal/testmode"
)

func TestPass(*testing.T)    {}
func TestFail(t *testing.T)  { t.Error("wrong") }
func TestSkip(t *testing.T)  { t.Skip("no server") }
func TestLong(t *testing.T)  { testmode.Long(t) }
func TestAlone(t *testing.T) { testmode.Alone(t); t.Error("it ran") }
