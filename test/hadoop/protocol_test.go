package hadoop_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// everywhere holds on each kind of writable under-store, whose path replaces @.
const everywhere = `
	PUT @/d/e/f?op=CREATE < 0123
	PUT @/d/e/f?op=CREATE < x => FileAlreadyExistsException: @/d/e/f already exists
	PUT @/d/e/f?op=CREATE&data=true < x => FileAlreadyExistsException
	PUT @/d/e?op=CREATE&overwrite=true => FileAlreadyExistsException
	PUT @/d/e/f/g?op=CREATE => ParentNotDirectoryException: Parent path is not a directory
	PUT @/none/f?op=CREATE&createparent=false => FileNotFoundException
	POST @/d/e/f?op=APPEND < 456789
	POST @/d/none?op=APPEND < x => FileNotFoundException
	GET @/d/e/f?op=open&Offset=3&length=4 => 3456
	GET @/d/e/f?op=OPEN&offset=10
	GET @/d/e/f?op=OPEN&offset=11 => EOFException
	GET @/d/e/f?op=OPEN&offset=-5 => IllegalArgumentException
	GET @/d?op=OPEN => FileNotFoundException: Path is not a file: @/d
	POST @/d/e/f?op=TRUNCATE&newlength=11 => IllegalArgumentException
	POST @/d/e/f?op=TRUNCATE&newlength=2 => true
	PUT @/d/a%20b+%25%C3%BC?op=CREATE < ab
	GET @/d?op=LISTSTATUS => "pathSuffix":"a b+%ü","type":"FILE","length":2
	GET @/d/e/f?op=LISTSTATUS => "pathSuffix":"","type":"FILE"
	GET @/d/e/f?op=LISTSTATUS_BATCH => "pathSuffix":"","type":"FILE"
	GET @/none?op=LISTSTATUS => FileNotFoundException: File does not exist: @/none
	DELETE @/d/none/..?op=DELETE&recursive=true => Invalid path name
	DELETE @/d/none/%2E%2E/?op=DELETE&recursive=true => Invalid path name
	PUT @/d/e?op=RENAME&destination=@/d/../x => IllegalArgumentException
	GET @/d/..x?op=GETFILESTATUS => FileNotFoundException
	GET @/d/e/f?op=GETFILESTATUS => "childrenNum":0
	GET @/d/e/f/g?op=GETFILESTATUS => FileNotFoundException
	POST @/d/e/f?op=CONCAT&sources=@/d/e/f => IllegalArgumentException
	POST @/d/e/f?op=CONCAT&sources=@/d/a%20b%2B%25%C3%BC,@/none => FileNotFoundException
	POST @/d/e/f?op=CONCAT&sources=@/d/a%20b%2B%25%C3%BC
	GET @/d/e/f?op=OPEN => 01ab
	PUT @/d/empty/sub?op=MKDIRS => true
	PUT @/d/e/f?op=MKDIRS => FileAlreadyExistsException
	GET @/d?op=GETCONTENTSUMMARY => "directoryCount":4,"ecPolicy":"","fileCount":1,"length":4
	PUT @/d/e/f?op=SETPERMISSION&permission=600
	PUT @/d/e/f?op=SETOWNER&owner=root&group=millrace
	PUT @/d/e/f?op=SETOWNER&group=millrace
	PUT @/none?op=RENAME&destination=@/x => false
	PUT @/d?op=RENAME&destination=@/d/e => false
	PUT @/d?op=RENAME&destination=@/none/x => false
	PUT @/d/empty?op=RENAME&destination=@/d/e/f => false
	PUT @/d/e/f?op=RENAME&destination=@/d/e/f => true
	PUT @/d/e?op=RENAME&destination=@/d/empty => true
	PUT @/d/empty/e?op=RENAME&destination=@/d/empty/sub&renameoptions=NONE => FileAlreadyExistsException
	PUT @/d/empty/e?op=RENAME&destination=@/d/empty/sub&renameoptions=OVERWRITE
	PUT @/d?op=RENAME&destination=@/moved => true
	GET @/moved/empty/sub/f?op=OPEN => 01ab
	GET @/moved?op=GETQUOTAUSAGE => "fileAndDirectoryCount":4
	GET @/moved/empty?op=GETTRASHROOT => "@/.Trash/
	GET @/moved?op=CHECKACCESS&fsaction=rw-
	DELETE @/moved?op=DELETE => PathIsNotEmptyDirectoryException
	DELETE @/moved?op=DELETE&recursive=true => true
	DELETE @/moved?op=DELETE&recursive=true => false
	GET @?op=LISTSTATUS => {"FileStatuses":{"FileStatus":[]}}`

func TestOperations(t *testing.T) {
	t.Parallel()
	s, bucket := newBucketSite(t)
	s.run(t, "ufs", "add", "/native", "native:", "--ufs-opt", "copies=1")
	s.run(t, "ufs", "add", "/local", "file://"+t.TempDir(), "--ufs-opt", "write=through")
	for _, at := range []string{"/native", "/back", "/through", "/local"} {
		t.Run(at[1:], func(t *testing.T) { s.play(t, strings.ReplaceAll(everywhere, "@", at)) })
	}
	t.Run("attributes", func(t *testing.T) {
		s.play(t, `
			PUT /native/a?op=CREATE&permission=640
			PUT /native/a?op=SETOWNER&owner=root&group=4711
			PUT /native/a?op=SETOWNER&owner=no-such-user => has no user "no-such-user"
			PUT /native/a?op=SETTIMES&modificationtime=1500&accesstime=-1
			GET /native/a?op=GETFILESTATUS => "owner":"root","group":"4711","permission":"640"
			GET /native/a?op=GETFILESTATUS => "modificationTime":1500,
			PUT /native/a?op=SETPERMISSION&permission=4755 => IllegalArgumentException
			PUT /native/a?op=SETXATTR&xattr.name=user.k&xattr.value=0x00ff&flag=REPLACE => has no attribute
			PUT /native/a?op=SETXATTR&xattr.name=user.k&xattr.value=0x00ff&flag=CREATE
			PUT /native/a?op=SETXATTR&xattr.name=user.k&flag=CREATE => has the attribute already
			PUT /native/a?op=SETXATTR&xattr.name=user.empty&flag=CREATE,REPLACE
			PUT /native/a?op=SETXATTR&xattr.name=security.k => UnsupportedOperationException
			GET /native/a?op=GETXATTRS&encoding=base64 => [{"name":"user.empty","value":"0s"},{"name":"user.k","value":"0sAP8="}]
			PUT /native/a?op=REMOVEXATTR&xattr.name=user.k
			GET /native/a?op=LISTXATTRS => "[\"user.empty\"]"
			PUT /back/a?op=CREATE
			PUT /back/a?op=SETXATTR&xattr.name=user.k&xattr.value=v
			GET /back/a?op=GETXATTRS&xattr.name=user.k => "\"v\""
			PUT /through/a?op=CREATE
			PUT /through/a?op=SETOWNER&owner=no-such-user&group=supergroup
			PUT /through/none?op=SETOWNER&owner=no-such-user => FileNotFoundException
			PUT /through/a?op=SETXATTR&xattr.name=user.k&xattr.value=v => UnsupportedOperationException
			GET /through/a?op=GETXATTRS => {"XAttrs":[]}`)
	})
	t.Run("between under-stores", func(t *testing.T) {
		s.play(t, `
			PUT /native/dir/f?op=CREATE < bytes
			PUT /native/dir?op=RENAME&destination=/through => true
			GET /through/dir/f?op=OPEN => bytes
			GET /native/dir?op=GETFILESTATUS => FileNotFoundException
			GET /readonly/f?op=OPEN => old
			PUT /readonly/g?op=CREATE&noredirect=true => AccessControlException
			PUT /readonly/f?op=RENAME&destination=/native/f => AccessControlException
			GET /native/f?op=GETFILESTATUS => FileNotFoundException
			GET /readonly/f?op=CHECKACCESS&fsaction=-w- => AccessControlException
			DELETE /?op=DELETE&recursive=true => false
			DELETE /native?op=DELETE&recursive=true => Exception
			GET /native/a?op=GETFILESTATUS => FILE
			PUT /native/a?op=SETACL => UnsupportedOperationException
			GET /native/a?op=DELETE => is sent with DELETE`)
	})
	t.Run("one version", func(t *testing.T) {
		for _, f := range []string{"/native/v", "/back/v", "/through/v"} {
			s.play(t, "PUT "+f+"?op=CREATE < first")
			again := "GET " + s.location(t, "GET "+f+"?op=OPEN") + "&offset=1"
			s.run(t, "flush")
			if s.play(t, again+" => irst"); f == "/native/v" {
				s.play(t, "POST "+f+"?op=APPEND < +\n"+again+" => irst+")
			}
			s.play(t, "PUT "+f+"?op=CREATE&overwrite=true < other\n"+again+" => UnsupportedOperationException: read "+f)
		}
	})
	t.Run("changed in the bucket", func(t *testing.T) {
		for _, name := range []string{"replaced", "removed"} {
			bucket.Put(t, "readonly/"+name, []byte("first"))
		}
		s.run(t, "sync", "/readonly")
		s.play(t, `
			GET /readonly/replaced?op=GETFILESTATUS => "length":5
			GET /readonly/removed?op=GETFILESTATUS => "length":5`)
		bucket.Put(t, "readonly/replaced", []byte("second"))
		bucket.Delete(t, "readonly/removed")
		s.play(t, `
			GET /readonly/replaced?op=OPEN => second
			GET /readonly/removed?op=OPEN => FileNotFoundException`)
	})
	t.Run("a rename that broke off", func(t *testing.T) {
		for i, rest := range []string{" => true", "&renameoptions=NONE", "&renameoptions=OVERWRITE"} {
			s.play(t, strings.ReplaceAll(`
				PUT @/from/.millrace-move?op=CREATE < @/to
				PUT @/from/b?op=CREATE < b
				PUT @/to/a?op=CREATE < a
				PUT @/from?op=RENAME&destination=@/elsewhere => is not finished
				PUT @/from?op=RENAME&destination=@/to`+rest+`
				GET @/to/b?op=OPEN => b
				GET @?op=GETCONTENTSUMMARY => "directoryCount":2,"ecPolicy":"","fileCount":2`, "@", fmt.Sprint("/through/half", i)))
		}
	})
	t.Run("a rename that broke off before it had its destination", func(t *testing.T) {
		s.play(t, strings.ReplaceAll(`
			PUT @/a/.millrace-move?op=CREATE < unclaimed @/to
			PUT @/b/.millrace-move?op=CREATE < unclaimed @/to
			PUT @/c/.millrace-move?op=CREATE < unclaimed @/to
			PUT @/to/.millrace-move-from?op=CREATE < @/b
			PUT @/b/f?op=CREATE < b
			PUT @/c/f?op=CREATE < c
			PUT @/a?op=RENAME&destination=@/to => false
			PUT @/b?op=RENAME&destination=@/to => true
			PUT @/c?op=RENAME&destination=@/to&renameoptions=OVERWRITE => rename destination @/to already exists
			GET @/to/f?op=OPEN => b
			GET @?op=GETCONTENTSUMMARY => "directoryCount":4,"ecPolicy":"","fileCount":2`, "@", "/through/unclaimed"))
	})
	t.Run("two renames to one name", func(t *testing.T) {
		for _, option := range []string{"NONE", "OVERWRITE"} {
			for _, to := range []string{"/through", "/native", "/back", "/local"} {
				s.raceRenames(t, "/through/race"+to+option, to+"/"+option, option)
			}
		}
	})
	t.Run("an upload that breaks off", func(t *testing.T) {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", s.address())
		must.OK(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "PUT /webhdfs/v1/native/v?op=CREATE&overwrite=true&data=true HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n")
		must.OK(t, err)
		must.OK(t, conn.(*net.TCPConn).CloseWrite())
		_, _ = io.ReadAll(conn)
		s.play(t, "GET /native/v?op=OPEN => other")
	})
}

// raceRenames renames three directories below from at once. One wins, and the others stay as they were.
func (s *site) raceRenames(t *testing.T, from, to, option string) {
	t.Helper()
	answers := make([]string, 3)
	for i := range answers {
		s.play(t, fmt.Sprintf("PUT %s/%d/part?op=CREATE < task %[2]d", from, i))
	}
	var renames sync.WaitGroup
	for i := range answers {
		renames.Go(func() {
			answers[i] = s.send(t, fmt.Sprintf("PUT %s/%d?op=RENAME&destination=%s&renameoptions=%s", from, i, to, option), "")
		})
	}
	if renames.Wait(); !slices.Contains(answers, "") {
		t.Fatalf("no rename to %s has won: %q", to, answers)
	}
	for i, answer := range answers {
		dir := fmt.Sprint(from, "/", i)
		if answer == "" {
			dir = to
		}
		s.play(t, fmt.Sprintf("GET %s/part?op=OPEN => task %d\nGET %[1]s?op=GETCONTENTSUMMARY => \"fileCount\":1,", dir, i))
	}
}

func TestOperationsOnHDFS(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	h, s := testenv.StartHDFS(t, 1), newSite(t, nil)
	s.run(t, "ufs", "add", "/hdfs", h.URL+"/", "--ufs-opt", "write=through")
	s.play(t, strings.ReplaceAll(everywhere, "@", "/hdfs"))
}

// The thousandth entry is the directory x, which comes after x.txt. The caller removes it, as a
// program does that works through a directory.
func TestListingsInBatches(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	s := newNativeSite(t, nil)
	cl, err := s.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	want := []string{"x", "y", "z"}
	for i := range 998 {
		want = append(want, fmt.Sprint("d", i))
	}
	var g errgroup.Group
	g.SetLimit(32)
	for _, name := range want {
		g.Go(func() error { _, err := cl.Mkdir(t.Context(), "/"+name, client.MkdirOptions{}); return err })
	}
	must.OK(t, g.Wait())
	s.play(t, "PUT /x.txt?op=CREATE")
	var got []string
	for after, batches := "", 1; ; batches++ {
		var answer struct {
			DirectoryListing struct {
				PartialListing struct {
					FileStatuses struct{ FileStatus []struct{ PathSuffix string } }
				}
				RemainingEntries int
			}
		}
		s.decode(t, "GET /?op=LISTSTATUS_BATCH&startafter="+url.QueryEscape(after), &answer)
		for _, e := range answer.DirectoryListing.PartialListing.FileStatuses.FileStatus {
			got, after = append(got, e.PathSuffix), e.PathSuffix
		}
		if answer.DirectoryListing.RemainingEntries == 0 {
			if batches != 2 {
				t.Errorf("%d batches", batches)
			}
			break
		}
		s.play(t, "DELETE /x?op=DELETE => true")
	}
	if want = append(want, "x.txt"); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		t.Errorf("%d names, which end with %v; want %d", len(got), got[990:], len(want))
	}
}

func TestReadersGoWhereTheBytesAre(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	dir := localTree(t, map[string][]byte{"f": []byte("bytes")})
	// An OPEN reads one byte. A hedge would then give the other host the file too.
	s := newSite(t, func(cfg *harness.Config) {
		cfg.Workers, cfg.Hosts, cfg.Env = 2, true, append(cfg.Env, "MILLRACE_CLIENT_HEDGE_THRESHOLD=1h")
		cfg.Env = append(cfg.Env, "MILLRACE_SECURITY_MODE=off") // or a caller without a token stays at its own gateway
	})
	s.run(t, "ufs", "add", "/", "file://"+dir, "--ufs-opt", "placement=spread")
	s.play(t, `GET /f?op=GETFILEBLOCKLOCATIONS => "hosts":[]`)
	s.run(t, "load", "/f")
	var answer struct {
		BlockLocations struct{ BlockLocation []struct{ Hosts []string } }
	}
	var hosts []string
	must.Eventually(t, "the worker has reported the block", func() bool {
		s.decode(t, "GET /f?op=GETFILEBLOCKLOCATIONS", &answer)
		hosts = answer.BlockLocations.BlockLocation[0].Hosts
		return len(hosts) > 0
	})
	i := slices.IndexFunc(s.gateways, func(g *harness.Process) bool { return len(hosts) == 1 && g.Address("webhdfs") == hosts[0]+":7791" })
	if i < 0 {
		t.Fatalf("the hosts are %v", hosts)
	}
	near, far := s.gateways[i], s.gateways[1-i]
	c := newCaller(t, "http://"+far.Address("webhdfs"), s.client.Transport.(*http.Transport))
	c.play(t, `GET /f?op=GET_BLOCK_LOCATIONS => "hostName":"`+hosts[0])
	must.Eventually(t, "the gateway is known", func() bool { return strings.Contains(c.location(t, "GET /f?op=OPEN"), near.Address("webhdfs")) })
	c.play(t, "GET /f?op=OPEN => bytes")
	wantText(t, c.location(t, "GET /f?op=OPEN&excludedatanodes="+near.Address("webhdfs")), far.Address("webhdfs"))
	near.Kill()
	c.play(t, "GET /f?op=OPEN => bytes")
}
