package testmode

import (
	"testing"
	"time"
)

func TestSetBack(t *testing.T) {
	now := time.Now()
	then := SetBack(now, 3600)
	if wall, monotonic := now.Round(0).Sub(then.Round(0)), now.Sub(then); wall != time.Hour || monotonic != 0 {
		t.Errorf("the wall clock went back by %v, the monotonic one by %v: SetBack must learn how this Go makes a time", wall, monotonic)
	}
}
