package mounts

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/ufs"
)

// parseMount makes the command that adds an under-store, from what the user
// gave. The keys that only its kind knows are checked when it is opened. op is
// for errors.
func parseMount(cfg Config, op, p, uri string, options map[string]string) (*fsm.AddUFS, error) {
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	c := &fsm.AddUFS{
		Path: fsm.Path(p), URI: uri, Options: options,
		BlockSize: int64(cfg.BlockSize), Freshness: fsm.FreshTTL, TTLMillis: cfg.FreshnessTTL.Milliseconds(),
	}
	bad := func(key string, err error) error {
		return errs.E(errs.Invalid, op, p, fmt.Errorf("option %s=%s: %w", key, options[key], err))
	}
	if uri == ufs.NativeURI {
		c.Options, c.Freshness = ufs.NativeOptions(options), fsm.FreshAlways // the trees are asked, and no cache
	}
	for key, value := range options {
		if err := applyOption(c, key, value); err != nil {
			return nil, bad(key, err)
		}
	}
	if c.Freshness != fsm.FreshTTL && options[ufs.OptionTTL] != "" {
		return nil, bad(ufs.OptionTTL, fmt.Errorf("it is of freshness %s alone, not of %s", fsm.FreshTTL, c.Freshness))
	}
	return c, errs.Wrap(checkWriteBack(c), op, p)
}

// applyOption checks a generic option, and enters it into c if that has a field for it.
func applyOption(c *fsm.AddUFS, key, value string) (err error) {
	switch key {
	case ufs.OptionBlockSize:
		n, err := size.ParseBytes(value)
		c.BlockSize = int64(n)
		return cmp.Or(err, block.Geometry{BlockSize: c.BlockSize}.Validate())
	case ufs.OptionFreshness:
		c.Freshness = fsm.Freshness(value)
		return oneOf(value, string(fsm.FreshTTL), string(fsm.FreshNever), string(fsm.FreshAlways))
	case ufs.OptionTTL:
		c.TTLMillis, err = parseTTL(value)
	case ufs.OptionSyncInterval:
		_, err = ParseSyncInterval(value)
	case ufs.OptionVerify:
		return oneOf(value, ufs.VerifyOnce, ufs.VerifyAlways)
	case ufs.OptionReadAhead:
		return oneOf(value, ufs.ReadAheadOn, ufs.ReadAheadOff)
	case ufs.OptionPlacement:
		return oneOf(value, ufs.PlacementLocal, ufs.PlacementSpread)
	case ufs.OptionWrite:
		return oneOf(value, ufs.WriteNever, ufs.WriteThrough, ufs.WriteBack)
	case ufs.OptionPendingLimit:
		_, err = ufs.ParsePendingLimit(c.Options)
	case ufs.OptionMarkers:
		_, err = ufs.ParseMarkers(c.Options)
	}
	return err
}

func oneOf(value string, known ...string) error {
	if slices.Contains(known, value) {
		return nil
	}
	return fmt.Errorf("want one of %s", strings.Join(known, ", "))
}

func parseTTL(value string) (millis int64, err error) {
	d, err := size.ParseDuration(value)
	if err != nil {
		return 0, err
	}
	if d.Std() < time.Millisecond || d.Std() > math.MaxInt32*time.Millisecond {
		return 0, errors.New("want a time from 1ms to 24 days")
	}
	return d.Std().Milliseconds(), nil
}

// ParseSyncInterval reads the value of ufs.OptionSyncInterval.
func ParseSyncInterval(value string) (time.Duration, error) {
	d, err := size.ParseDuration(value)
	if err == nil && d.Std() < time.Second {
		err = errors.New("want at least 1s; without the option there is no periodic sync")
	}
	return d.Std(), err
}
