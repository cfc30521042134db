package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/test/trial"
)

// trainer is a job under write=back that saves a checkpoint, names it in the file latest, and removes the
// one before.
type trainer struct {
	dir string
	way backWay
}

func weightsOf(step string) []byte { return bytes.Repeat([]byte(step), 20_000) }

// train saves checkpoints until ctx ends. One whose save has failed stays, since latest may yet name it.
func (r *trainer) train(ctx context.Context, rng *rand.Rand) error {
	whole, previous := context.WithoutCancel(ctx), ""
	for i := 0; trial.Sleep(ctx, trial.Between(rng, 500*time.Millisecond, 3*time.Second)); i++ {
		step := fmt.Sprint("step-", i)
		if r.save(whole, step) != nil {
			continue
		}
		if previous != "" && r.way.remove(whole, previous+"/model") == nil {
			_ = r.way.rmdir(whole, previous) // what is left harms nobody
		}
		previous = r.dir + "/" + step
	}
	return nil
}

func (r *trainer) save(ctx context.Context, step string) error {
	dir := r.dir + "/" + step
	err := r.way.mkdir(ctx, dir)
	if err == nil {
		err = r.way.write(ctx, dir+"/model", weightsOf(step), 0, false)
	}
	if err == nil {
		err = r.way.write(ctx, dir+tempSuffix, []byte(step), 0, false)
	}
	if err == nil {
		err = r.way.rename(ctx, dir+tempSuffix, r.dir+"/latest")
	}
	return err
}

// watchTrainer checks by a plain client, until ctx ends, that a trainer could resume from the bucket alone.
func (w *world) watchTrainer(ctx context.Context, r *trainer) error {
	whole, began, steps, last := context.WithoutCancel(ctx), time.Now(), 0, ""
	for trial.Sleep(ctx, 100*time.Millisecond) {
		step, err := w.resumePoint(whole, r)
		switch {
		case err != nil:
			return err
		case step == "" && last != "":
			return fmt.Errorf("%w: the bucket has lost %s/latest", errWrong, r.dir)
		case step != last:
			steps, last = steps+1, step
		}
	}
	if w.log.Say("%s: the bucket could always be resumed from, and has had %d checkpoints", r.dir, steps); steps < int(time.Since(began)/(3*time.Minute)) {
		return fmt.Errorf("only %d checkpoints of %s have reached the bucket", steps, r.dir)
	}
	return nil
}

// resumePoint returns the whole checkpoint that latest names in the bucket; "" without that file.
func (w *world) resumePoint(ctx context.Context, r *trainer) (string, error) {
	for missing := ""; ; {
		out, err := w.s3.Client().GetObject(ctx, &s3.GetObjectInput{Bucket: new(bucket), Key: new(r.dir[1:] + "/latest")})
		if _, none := errors.AsType[*types.NoSuchKey](err); none {
			return "", nil
		} else if err != nil {
			return "", err
		}
		step, err := io.ReadAll(out.Body)
		if err = errors.Join(err, out.Body.Close()); err != nil {
			return "", err
		} else if string(step) == missing {
			return "", fmt.Errorf("%w: %s/latest names %q, which the bucket lacks", errWrong, r.dir, step)
		}
		if got, err := w.stored(ctx, fmt.Sprintf("%s/%s/model", r.dir, step)); err != nil || got == versionOf(weightsOf(string(step))) {
			return string(step), err
		}
		missing = string(step) // latest may have moved on
	}
}
