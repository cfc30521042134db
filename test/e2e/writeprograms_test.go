package e2e_test

import (
	"cmp"
	"os"
	"testing"

	"millrace/internal/testenv"
)

func TestProgramsWrite(t *testing.T) {
	t.Parallel()
	onEachStore(t, map[string]func(*site){
		"cp":    copiesTree("cp", `cp -a "$T/tree" .`),
		"rsync": copiesTree("rsync", `rsync -a "$T/tree" .; echo more >> "$T/tree/a/long"; rm "$T/tree/empty"; rsync -a --delete "$T/tree" .`),
		"tar":   copiesTree("tar", `tar c -C "$T" tree | tar x`),
		"mv":    copiesTree("mv", `cp -a "$T/tree" first; mv first tree; test ! -e first`),
		"git":   long(gitClones), "sqlite": sqliteWrites, "vim": vimSaves, "dd": ddWrites,
		"logrotate": logrotateRotates, "torch": long(torchSaves), "pyarrow": pyarrowWrites,
	})
}

// copiesTree runs a script that is to copy $T/tree into the mount.
func copiesTree(program, script string) func(*site) {
	return func(s *site) {
		testenv.RequireCommand(s.t, program, "--version")
		s.sh(`mkdir -p "$T"/tree/{a/b,hollow}
			(cd "$T/tree"; seq 400000 > a/long; : > empty; echo odd > 'a/b/50% of ü'; chmod 751 a/long a/b; chown 12:34 a/long
			 if [ "$1" ]; then ln -s ../empty a/up; ln -s /nowhere dangling; fi
			 find . -exec touch -h -d @1500000000 {} +)
			`+script+`
			diff -r --no-dereference "$T/tree" tree
			describe() { find "$1" -printf '%P %y %m %U:%G %Ts %l\n' | sort; }
			if [ "$1" ]; then
				diff <(describe "$T/tree") <(describe tree)
				diff <(describe "$T/tree") <(describe "$1/$2/tree")
			fi`, s.local, s.dir)
		s.allStored()
		s.sh(`rm -r tree; test -z "$(ls -A)"`)
		s.lacks("tree/a/long")
	}
}

func gitClones(s *site) {
	testenv.RequireCommand(s.t, "git", "--version")
	s.sh(`git config --global user.name Test; git config --global user.email test@example.com
		git init -q --template= "$T/repo"
		(cd "$T/repo"; mkdir d; for i in 1 2 3; do seq ${i}0000 > d/$i; git add .; git commit -qm $i; done)
		git clone -q --template= "file://$T/repo" clone
		cd clone; diff -r "$T/repo/d" d
		echo new > d/1; git commit -qam new; git gc -q; git fsck --strict
		test -z "$(git status --porcelain)"; test "$(git rev-list --count HEAD)" = 4`)
	s.allStored()
}

func sqliteWrites(s *site) {
	testenv.RequireCommand(s.t, "sqlite3", "--version")
	s.sh(`for mode in delete wal; do
		sql() { sqlite3 -bail -cmd '.timeout 60000' $mode.db "$1"; }
		sql "pragma journal_mode=$mode; create table t(n, b); insert into t select 1, randomblob(500) from generate_series(1, 1000)"
		add='update t set n = n + 1; update t set n = n + 1'
		sql "$add" & sql "$add"; wait $!
		sql 'delete from t where rowid > 500; vacuum'
		test "$(sql 'pragma integrity_check; select sum(n) from t' | xargs)" = 'ok 2500'
	done`)
	s.allStored()
}

func vimSaves(s *site) {
	testenv.RequireCommand(s.t, "vim", "--version")
	for _, how := range []string{"yes", "no", "auto"} {
		s.sh(`echo one > $1; vim -N -u NONE -i NONE -es -V1 -c "set backupskip= backupcopy=$1" -c s/one/two/ -c w -c s/two/three/ -c wq $1`, how)
		s.has(how, "three\n")
	}
	s.sh(`test "$(ls -A | xargs)" = 'auto no yes'`)
}

func ddWrites(s *site) {
	s.sh(`head -c 20M /dev/urandom > "$T/in"
		for out in f "$T/f"; do
			dd if="$T/in" of="$out" bs=1M conv=fsync
			dd if="$T/in" of="$out" bs=1000 seek=9000 count=30 conv=notrunc,fsync
			dd if="$T/in" of="$out" bs=1M seek=22 count=1 conv=fdatasync
		done
		cmp f "$T/f"; cp f g; cmp g "$T/f"`)
	s.allStored()
}

func logrotateRotates(s *site) {
	testenv.RequireCommand(s.t, "logrotate", "--version")
	for how, want := range map[string][2]string{"create": {"", "before\nafter\n"}, "copytruncate": {"after\n", "before\n"}} {
		log := s.open(how, os.O_WRONLY|os.O_CREATE|os.O_APPEND, "before\n")
		s.sh(`printf '%s {\nrotate 2\n%s\n}\n' "$PWD/$1" $1 > "$T/conf"; chmod 644 "$T/conf"; logrotate -f -s state "$T/conf"`, how)
		s.write(log, "after\n")
		s.ok(log.Close())
		s.has(how, want[0])
		s.has(how+".1", want[1])
	}
}

// python runs a script by an interpreter that must have a module.
func (s *site) python(interpreter, module, script string) {
	s.t.Helper()
	testenv.RequireCommand(s.t, interpreter, "-c", "import importlib.util as u; assert u.find_spec('"+module+"')")
	s.sh(`"$1" -c "$2"`, interpreter, script)
	s.allStored()
}

func torchSaves(s *site) {
	s.python(cmp.Or(os.Getenv("TORCH_PYTHON"), "python3"), "torch", `
import os, torch
for step in range(2):
    weights = torch.rand(1000, 1000)
    torch.save({"weights": weights}, "next.pt")
    os.replace("next.pt", "model.pt")
    assert torch.equal(torch.load("model.pt")["weights"], weights)
`)
}

func pyarrowWrites(s *site) {
	s.python(cmp.Or(os.Getenv("MILLRACE_PYTHON"), "python3"), "pyarrow", `
import pyarrow as pa, pyarrow.dataset as ds
for rows in (50000, 20000):
    table = pa.table({"n": range(rows), "part": [n % 5 for n in range(rows)]})
    ds.write_dataset(table, "set", format="parquet", partitioning=["part"], existing_data_behavior="delete_matching")
    assert sorted(ds.dataset("set").to_table()["n"].to_pylist()) == list(range(rows))
`)
}
