package work

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"millrace/bench/rig"
)

//go:embed training.py
var trainingScript string

// TorchPython returns the interpreter that is to have torch and safetensors.
func TorchPython() string { return cmp.Or(os.Getenv("TORCH_PYTHON"), "python3") }

// torchJob and torchResult are as in training.py.
type torchJob struct {
	Task  string   `json:"task"`
	Roots []string `json:"roots"`
	Keys  []string `json:"keys"`
	Epoch int      `json:"epoch"`
	Rate  float64  `json:"rate"`
}

type torchResult struct {
	Checksum uint32  `json:"checksum"`
	Rate     float64 `json:"rate"`
}

// localJob returns a job on the bucket's own files, whose checksum all systems must reach.
func (t *Turn) localJob(task string, d rig.Dataset) torchJob {
	job := torchJob{Task: task, Roots: slices.Repeat([]string{t.Site.Bucket.Dir()}, len(t.Roots))}
	for _, o := range d.Objects {
		job.Keys = append(job.Keys, o.Key)
	}
	return job
}

func (j torchJob) run(p python) (r torchResult, _ error) {
	question, err := json.Marshal(j)
	if err != nil {
		return r, err
	}
	answer, err := p.ask(string(question))
	if err == nil {
		err = json.Unmarshal([]byte(answer), &r)
	}
	return r, err
}

// measure runs the job on the files of the turn's system.
func (j torchJob) measure(ctx context.Context, t *Turn, p python, amount Amount, checksum uint32) (r torchResult, err error) {
	j.Roots = t.Roots
	err = t.Measure(ctx, amount, func() (err error) {
		if r, err = j.run(p); err == nil && r.Checksum != checksum {
			return fmt.Errorf("what was read has the checksum %#x, want %#x", r.Checksum, checksum)
		}
		return err
	})
	return r, err
}

// EpochPhase names the measurement of an epoch of Train.
func EpochPhase(epoch int) string { return fmt.Sprint("epoch ", epoch) }

// Utilization names the figure that Train records for an epoch.
func Utilization(epoch int) string { return EpochPhase(epoch) + ", utilization" }

// Train feeds a simulated accelerator on each host from a PyTorch loader, and records for which part
// of the time they compute, after the method of MLPerf Storage. Together they take half of the samples
// a second that the loaders deliver from local files, which the first turn finds out for all.
func Train(d rig.Dataset, epochs int) Workload {
	const calibrations = 3
	var rates []float64
	return func(ctx context.Context, t *Turn) error {
		return t.withPython(ctx, TorchPython(), trainingScript, func(p python) error {
			job := t.localJob("train", d)
			want, err := job.run(p)
			if err != nil {
				return err
			}
			for len(rates) < calibrations {
				dropErr := rig.DropCaches()
				local, err := job.run(p)
				if err = cmp.Or(dropErr, err); err != nil {
					return err
				}
				rates = append(rates, local.Rate)
			}
			slices.Sort(rates)
			job.Rate = rates[calibrations/2] / 2
			t.Note("demand", job.Rate, "files/s")
			for job.Epoch = 1; job.Epoch <= epochs; job.Epoch++ {
				got, err := job.measure(ctx, t.Phase(EpochPhase(job.Epoch)), p, Size(d), want.Checksum)
				if err != nil {
					return err
				}
				t.Note(Utilization(job.Epoch), 100*got.Rate/job.Rate, "%")
			}
			return nil
		})
	}
}

// LoadModel has all hosts at once read every tensor of a rig.Model with the safetensors library, once for each phase.
func LoadModel(d rig.Dataset, phases ...string) Workload {
	return func(ctx context.Context, t *Turn) error {
		return t.withPython(ctx, TorchPython(), trainingScript, func(p python) error {
			job := t.localJob("load", d)
			want, err := job.run(p)
			for i := 0; i < len(phases) && err == nil; i++ {
				_, err = job.measure(ctx, t.Phase(phases[i]), p, Bytes(d.Bytes()*int64(len(t.Roots))), want.Checksum)
			}
			return err
		})
	}
}
