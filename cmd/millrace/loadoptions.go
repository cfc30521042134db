package main

import (
	"strings"
	"time"

	"github.com/spf13/pflag"

	"millrace/client"
	"millrace/internal/size"
)

func detachFlag(f *pflag.FlagSet, detach *bool) {
	f.BoolVar(detach, "detach", false, "print the job ID and return without waiting")
}

// filterFlags adds the options that say which files a job takes.
func filterFlags(f *pflag.FlagSet, o *client.LoadOptions) {
	f.StringArrayVar(&o.Include, "include", nil, "only files that match this `PATTERN`; may be repeated")
	f.StringArrayVar(&o.Exclude, "exclude", nil, "skip files that match this `PATTERN`, such as '*.tmp' or '_temporary/**'")
	f.Var((*size.Bytes)(&o.MinSize), "min-size", "only files of at least this `SIZE`")
	f.Var((*size.Bytes)(&o.MaxSize), "max-size", "only files of at most this `SIZE`")
	f.Var((*ageFlag)(&o.NewerThan), "newer-than", "only files modified less than this `AGE` ago, such as 7d or 12h")
	f.Var((*ageFlag)(&o.OlderThan), "older-than", "only files modified more than this `AGE` ago")
}

func loadOptionFlags(f *pflag.FlagSet, o *client.LoadOptions) {
	filterFlags(f, o)
	f.BoolVar(&o.MetadataOnly, "metadata-only", false, "only warm the masters' metadata cache; fetch no data")
	f.IntVar(&o.Replicas, "replicas", 0, "cache the data on `N` workers (default 1)")
	f.StringVar(&o.Medium, "medium", "", "cache the data on this `MEDIUM`: memory, ssd or hdd")
	f.BoolVar(&o.Verify, "verify", false, "read all data from the under-store again and compare it with the cache")
	f.BoolVar(&o.Fill, "fill", false, "load until the cache is full; files that do not fit do not count as failures")
	limitFlags(f, o)
}

// limitFlags adds the options that can be changed while a job runs.
func limitFlags(f *pflag.FlagSet, o *client.LoadOptions) {
	f.Var((*rateFlag)(&o.Bandwidth), "bandwidth", "fetch at most this `SIZE` per second across all workers; 0 is no limit")
	f.IntVar(&o.Concurrency, "concurrency", 0, "fetch at most `N` small files or blocks at once across all workers; 0 is no limit")
}

// loadOptionsText returns the flags that make the options.
func loadOptionsText(o client.LoadOptions) string {
	var bound client.LoadOptions
	var f pflag.FlagSet
	loadOptionFlags(&f, &bound)
	bound = o
	var words []string
	f.VisitAll(func(flag *pflag.Flag) {
		switch list, many := flag.Value.(pflag.SliceValue); {
		case many:
			for _, v := range list.GetSlice() {
				words = append(words, "--"+flag.Name, "'"+v+"'")
			}
		case flag.Value.String() == flag.DefValue:
		case flag.NoOptDefVal != "":
			words = append(words, "--"+flag.Name)
		default:
			words = append(words, "--"+flag.Name, flag.Value.String())
		}
	})
	return strings.Join(words, " ")
}

// ageFlag is a length of time that may be given in days.
type ageFlag time.Duration

func (ageFlag) Type() string { return "age" }

func (d ageFlag) String() string {
	if d == 0 {
		return ""
	}
	return size.Duration(d).String()
}

func (d *ageFlag) Set(s string) error {
	age, err := size.ParseAge(s)
	*d = ageFlag(age)
	return err
}

// rateFlag is bytes per second, with or without "/s" behind them.
type rateFlag int64

func (rateFlag) Type() string          { return "size" }
func (r rateFlag) String() string      { return size.Bytes(r).String() }
func (r *rateFlag) Set(s string) error { return (*size.Bytes)(r).Set(strings.TrimSuffix(s, "/s")) }
