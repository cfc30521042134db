package e2e_test

import (
	"cmp"
	"errors"
	"os"
	"testing"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// nativeGit has two mounts take turns in one working tree. Each packs and deletes the objects
// that the other has just used.
func nativeGit(s *site) {
	gitClones(s)
	s.sh(`cd clone; git config user.name Test; git config user.email test@example.com`)
	here, there := s.path("clone"), s.elsewhere("clone")
	awaitClean := func(dir string) { // git status goes by stat, which may be a second behind
		eventually(s.t, "the working tree is clean", func() error {
			out, err := s.command(`git -C "$1" status --porcelain`, dir).Output()
			return errors.Join(err, sameText("git status", out, ""))
		})
	}
	for _, n := range []string{"5", "6", "7", "8"} {
		s.sh(`cd "$1"; seq $3 9000 > d/1; echo $3 > d/new; git add .; git commit -qm "added $3"; head=$(git rev-parse HEAD)
			cd "$2"; test "$(git rev-parse HEAD)" = $head; git show HEAD:d/1 | cmp - <(seq $3 9000)`, here, there, n)
		awaitClean(there)
		s.sh(`cd "$2"; git mv d/new d/moved$3; git commit -qm "moved $3"; git gc -q --prune=now; git fsck --strict
			cd "$1"; git fsck --strict; test "$(git log -2 --format=%s | xargs)" = "moved $3 added $3"`, here, there, n)
		awaitClean(here)
		here, there = there, here
	}
	s.allStored()
}

// TestNativeVenv installs pip, a thousand small files, and runs it from another mount.
func TestNativeVenv(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	if !testmode.Bulk(t, false, true) {
		return // its quick size is the copied tree of TestNative
	}
	testenv.RequireCommand(t, "python3", "-c", "import venv, ensurepip")
	s := newNativeSite(t)
	s.sh(`python3 -m venv env; env/bin/python -m pip --version
		"$1/env/bin/python" -m pip --version | grep -F "$1/env/lib"
		"$1/env/bin/python" -m pip list --disable-pip-version-check | grep pip`, s.elsewhere(""))
	s.allStored()
	s.sh(`rm -r "$1/env"; test -z "$(ls -A)"`, s.elsewhere(""))
}

// nativeDistributedCheckpoint has each of two ranks save through a mount of its own, and load through
// the other's. It saves rows and loads columns, so each rank reads the files of both.
func nativeDistributedCheckpoint(s *site) {
	python := cmp.Or(os.Getenv("TORCH_PYTHON"), "python3")
	testenv.RequireCommand(s.t, python, "-c", "import torch.distributed.checkpoint")
	s.sh(`GLOO_SOCKET_IFNAME=lo "$1" -c "$3" "$PWD" "$2"`, python, s.elsewhere(""), `
import os, sys, torch, torch.distributed as dist, torch.distributed.checkpoint as dcp
from torch.distributed.tensor import Shard, distribute_tensor, init_device_mesh

def run(rank, mounts):
    dist.init_process_group("gloo", init_method=f"file://{os.environ['T']}/ranks", rank=rank, world_size=2)
    mesh = init_device_mesh("cpu", (2,))
    for step, name in enumerate(["first", "last", "last", "last"]):
        torch.manual_seed(step)
        weights, bias = torch.rand(1000 + 100 * step, 2000), torch.rand(100)
        saved = {"weights": distribute_tensor(weights, mesh, [Shard(0)]), "bias": bias, "step": step}
        dcp.save(saved, checkpoint_id=f"{mounts[rank]}/{name}")
        loaded = {"weights": distribute_tensor(torch.zeros_like(weights), mesh, [Shard(1)]), "bias": torch.zeros(100), "step": -1}
        dcp.load(loaded, checkpoint_id=f"{mounts[1 - rank]}/{name}")
        assert torch.equal(loaded["weights"].full_tensor(), weights) and torch.equal(loaded["bias"], bias) and loaded["step"] == step
    dist.destroy_process_group()

torch.multiprocessing.start_processes(run, (sys.argv[1:],), nprocs=2, start_method="fork")
`)
	s.sh(`test "$(ls -A last | xargs)" = '.metadata __0_0.distcp __1_0.distcp'`)
	s.allStored()
}
