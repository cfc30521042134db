package hadoop_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/internal/wait"
)

// writerUID is among the gateways' write_uids.
const writerUID = 4001

// upload is the second request of a CREATE, whose body has not ended.
type upload struct{ *net.TCPConn }

// begin returns as Hadoop's create does: without an answer to its second request.
func (s *site) begin(t *testing.T, p, query, data string) upload {
	t.Helper()
	url := s.as(t, writerUID).location(t, "PUT "+p+"?op=CREATE&"+query)
	conn, err := testenv.DialAs(t.Context(), writerUID, "tcp", s.address())
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, conn.Close()) })
	must.OK(t, conn.SetDeadline(time.Now().Add(waitTimeout)))
	_, err = fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", url, len(data), data)
	must.OK(t, err)
	return upload{conn.(*net.TCPConn)}
}

// end ends the body, and wants a part of the status or the answer.
func (u upload) end(t *testing.T, want string) {
	t.Helper()
	_, err := io.WriteString(u, "0\r\n\r\n")
	must.OK(t, err)
	answer, err := http.ReadResponse(bufio.NewReader(u), nil)
	must.OK(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	must.OK(t, err)
	wantText(t, answer.Status+string(text), want)
}

func (u upload) abort(t *testing.T) {
	t.Helper()
	must.OK(t, u.CloseWrite())
	_, _ = io.ReadAll(u)
}

func TestFilesExistFromTheirCreate(t *testing.T) {
	testenv.Require(t, testenv.Root)
	t.Parallel()
	s, _ := newBucketSite(t)
	s.run(t, "ufs", "add", "/native", "native:", "--ufs-opt", "copies=1")
	local := t.TempDir()
	must.OK(t, os.Chown(local, writerUID, writerUID))
	s.run(t, "ufs", "add", "/local", "file://"+local, "--ufs-opt", "write=back", "--ufs-opt", "copies=1")
	for _, at := range []string{"/native", "/back", "/local"} {
		t.Run(at[1:], func(t *testing.T) {
			c := creations{s, t, at}
			c.followNames()
			c.vanish()
			c.overwrite()
			c.keepPermissions()
		})
	}
	must.OK(t, os.MkdirAll(local+"/outside/sub", 0o700))
	s.run(t, "sync", "/local")
	inWay := s.begin(t, "/local/x", "", "x")
	s.as(t, writerUID).play(t, "GET /local/x?op=OPEN")
	s.play(t, "PUT /local/outside?op=RENAME&destination=/local/x => false\nGET /local/outside/sub?op=GETFILESTATUS => DIRECTORY")
	inWay.end(t, "201")

	open := s.begin(t, "/native/open/f", "", "late")
	s.as(t, writerUID).play(t, "PUT /native/open/f?op=RENAME&destination=/through/f => still being written")
	s.run(t, "clone", "/native/open", "/native/clone")
	s.run(t, "fsck")
	open.end(t, "201")
	s.play(t, "POST /native/clone/f?op=APPEND < own\nGET /native/open/f?op=OPEN => late")
}

// creations are the cases for one under-store.
type creations struct {
	s  *site
	t  *testing.T
	at string
}

func (c creations) play(script string) {
	c.t.Helper()
	c.s.as(c.t, writerUID).play(c.t, strings.ReplaceAll(script, "@", c.at))
}

func (c creations) begin(p, query, data string) upload { return c.s.begin(c.t, c.at+p, query, data) }

func (c creations) followNames() {
	data := random(3 << 20)
	u := c.begin("/logs/app", "", string(data))
	c.play(`
		PUT @/logs/app?op=SETPERMISSION&permission=440
		GET @/logs?op=LISTSTATUS => "pathSuffix":"app","type":"FILE","length":0
		GET @/logs?op=GETFILESTATUS => "childrenNum":1
		PUT @/logs/app?op=CREATE&data=true => FileAlreadyExistsException`)
	var open struct{ FileStatus struct{ FileID uint64 } }
	c.s.decode(c.t, "GET "+c.at+"/logs/app?op=GETFILESTATUS", &open)
	c.s.run(c.t, "flush")
	c.play("PUT @/logs?op=RENAME&destination=@/moved => true")
	u.end(c.t, "201")
	c.play(`
		GET @/logs?op=GETFILESTATUS => FileNotFoundException
		GET @/moved/app?op=GETFILESTATUS => "permission":"440"
		GET @/moved/app?op=GETFILESTATUS => "fileId":` + fmt.Sprint(open.FileStatus.FileID, ","))
	c.s.wantTree(c.t, c.at, map[string][]byte{"moved/app": data})
}

func (c creations) vanish() {
	c.play("PUT @/out/old?op=CREATE < old")
	stragglers := []upload{c.begin("/out/a", "", "a"), c.begin("/out/b", "overwrite=true", "b"), c.begin("/out/old", "overwrite=true", "new")}
	c.play(`
		POST @/out/a?op=APPEND < x => AlreadyBeingCreatedException
		DELETE @/out?op=DELETE&recursive=true => true`)
	for _, u := range stragglers {
		u.end(c.t, "File does not exist")
	}
	c.play("GET @/out?op=GETFILESTATUS => FileNotFoundException")

	u := c.begin("/out/a", "", "a")
	c.play("PUT @/out/a?op=RENAME&destination=@/out/b => true")
	u.abort(c.t)
	c.play(`GET @/out?op=LISTSTATUS => "FileStatus":[]`)
}

func (c creations) overwrite() {
	first := c.begin("/f", "", "first")
	c.play("PUT @/f?op=CREATE&overwrite=true < 2nd")
	first.end(c.t, "FileAlreadyExistsException")
	c.begin("/f", "overwrite=true", "half").abort(c.t)
	last := c.begin("/f", "overwrite=true&permission=644", "last")
	c.play("GET @/f?op=OPEN => 2nd\nPUT @/f?op=SETPERMISSION&permission=600")
	last.end(c.t, "201")
	c.play(`
		GET @/f?op=GETFILESTATUS => "permission":"600"
		PUT @/f?op=CREATE&overwrite=true&permission=644
		GET @/f?op=GETFILESTATUS => "permission":"644"`)

	private := c.begin("/f", "overwrite=true&permission=600", "secret")
	c.play("PUT @/f?op=SETTIMES&accesstime=1")
	private.end(c.t, "201")
	c.play(`GET @/f?op=GETFILESTATUS => "permission":"600"`)

	late := c.begin("/tmp", "overwrite=true", "late")
	c.play("PUT @/tmp?op=CREATE&overwrite=true < result\nPUT @/tmp?op=RENAME&destination=@/final => true")
	late.end(c.t, "was not stored")
	c.play("GET @/final?op=OPEN => result")

	failed, retried := c.begin("/g", "", "failed"), c.begin("/g", "overwrite=true", "retried")
	c.play("GET @/g?op=OPEN")
	failed.abort(c.t)
	retried.end(c.t, "201")
	failed, short := c.begin("/h", "", "failed"), c.begin("/i", "overwrite=true", "x")
	c.play("PUT @/h?op=CREATE&overwrite=true < stays\nPUT @/i?op=CREATE&overwrite=true < longer")
	failed.abort(c.t)
	short.end(c.t, "201")
	c.s.wantTree(c.t, c.at, map[string][]byte{"g": []byte("retried"), "h": []byte("stays"), "i": []byte("x")})
}

func (c creations) keepPermissions() {
	c.play(`
		PUT @/staging?op=MKDIRS&permission=700 => true
		PUT @/notes?op=CREATE&permission=600 < private
		GET @/notes?op=OPEN => private`)
	c.s.run(c.t, "flush")
	c.s.as(c.t, writerUID+1).play(c.t, "GET "+c.at+"/notes?op=OPEN => Permission denied\nGET "+c.at+"/staging?op=LISTSTATUS => Permission denied")
}

// A file of the restarted gateway stays meanwhile.
func TestFileOfAKilledGatewayVanishes(t *testing.T) {
	testmode.Long(t)
	testenv.Require(t, testenv.Root)
	t.Parallel()
	s := newNativeSite(t, nil)
	s.begin(t, "/lost", "", "half")
	s.as(t, writerUID).play(t, "GET /lost?op=GETFILESTATUS => FILE")
	s.gateways[0].Kill()
	must.OK(t, s.gateways[0].Start())
	must.OK(t, s.gateways[0].Ready(bounded(t)))
	s.caller = newCaller(t, "http://"+s.address(), &http.Transport{})
	kept := s.begin(t, "/kept", "", "whole")
	for ctx := bounded(t); !strings.Contains(s.send(t, "GET /lost?op=GETFILESTATUS", ""), "does not exist"); {
		must.OK(t, wait.For(ctx, time.Second))
	}
	kept.end(t, "201")
	s.play(t, "GET /kept?op=OPEN => whole")
}
