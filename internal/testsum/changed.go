package main

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

// testName matches the functions that go test runs.
var testName = regexp.MustCompile(`^(Test|Fuzz|Example)($|[^a-z])`)

// changedTests returns the tests that the working tree has added or edited since a
// commit. An edited helper stands for all tests of its file, and edited testdata for
// all tests of its package.
func changedTests(ctx context.Context, base string) ([]test, error) {
	edited, err := git(ctx, "diff", "-z", "--name-only", "--diff-filter=d", base, "--")
	if err != nil {
		return nil, err
	}
	added, err := git(ctx, "ls-files", "-z", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	before := map[string]string{} // by file of tests; empty: all of it counts as new
	for name := range strings.SplitSeq(edited+added, "\x00") {
		if dir, _, ok := strings.Cut(name, "/testdata/"); ok {
			files, _ := filepath.Glob(dir + "/*_test.go") // the path of a package is no bad pattern
			for _, f := range files {
				before[f] = ""
			}
		} else if _, known := before[name]; !known && strings.HasSuffix(name, "_test.go") {
			before[name], _ = git(ctx, "show", base+":"+name) // it fails for a new file
		}
	}
	var tests []test
	for file, old := range before {
		now, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		names, err := changedIn(old, string(now))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		for _, name := range names {
			tests = append(tests, test{"./" + path.Dir(file), name})
		}
	}
	return tests, nil
}

// changedIn returns the tests of a file that its old text lacks, or all of them if it
// lacks another declaration.
func changedIn(old, now string) ([]string, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "", now, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var all, changed []string
	helperChanged := false
	for _, decl := range file.Decls {
		if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.IMPORT {
			continue
		}
		differs := !strings.Contains(old, now[fset.Position(decl.Pos()).Offset:fset.Position(decl.End()).Offset])
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Recv != nil || f.Name.Name == "TestMain" || !testName.MatchString(f.Name.Name) {
			helperChanged = helperChanged || differs
			continue
		}
		all = append(all, f.Name.Name)
		if differs {
			changed = append(changed, f.Name.Name)
		}
	}
	if helperChanged {
		return all, nil
	}
	return changed, nil
}

func git(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "git", args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, exit.Stderr)
	}
	return string(out), err
}
