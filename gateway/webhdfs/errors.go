package webhdfs

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"

	"millrace/internal/errs"
)

// exception is the Java class that Hadoop's client throws for an error, and the status with which
// HDFS sends it.
type exception struct {
	class  string
	status int
}

// thrown is an error whose exception does not follow from its kind.
type thrown struct {
	error
	exception
}

func (t thrown) Unwrap() error { return t.error }

func exceptionOf(err error) exception {
	if t, ok := errors.AsType[thrown](err); ok {
		return t.exception
	}
	const forbidden = http.StatusForbidden
	switch errs.KindOf(err) {
	case errs.NotFound:
		return fileNotFound()
	case errs.Permission, errs.ReadOnly:
		return exception{"org.apache.hadoop.security.AccessControlException", forbidden}
	case errs.Exists, errs.IsDir:
		return exception{"org.apache.hadoop.fs.FileAlreadyExistsException", forbidden}
	case errs.NotDir:
		return exception{"org.apache.hadoop.fs.ParentNotDirectoryException", forbidden}
	case errs.NotEmpty:
		return exception{"org.apache.hadoop.fs.PathIsNotEmptyDirectoryException", forbidden}
	case errs.NoSpace:
		return exception{"org.apache.hadoop.fs.ClusterStorageCapacityExceededException", forbidden}
	case errs.Invalid:
		return exception{"java.lang.IllegalArgumentException", http.StatusBadRequest}
	case errs.Unsupported, errs.Archived:
		return unsupported()
	case errs.Unavailable, errs.Timeout, errs.Throttled, errs.NotLeader, errs.Incompatible:
		return exception{"org.apache.hadoop.ipc.RetriableException", http.StatusServiceUnavailable}
	case errs.Unknown, errs.Internal, errs.Corrupt:
		return exception{"java.io.IOException", http.StatusInternalServerError}
	default:
		return ioException()
	}
}

func ioException() exception  { return exception{"java.io.IOException", http.StatusForbidden} }
func fileNotFound() exception { return exception{"java.io.FileNotFoundException", http.StatusNotFound} }

func unsupported() exception {
	return exception{"java.lang.UnsupportedOperationException", http.StatusBadRequest}
}

// isMissing reports whether err says that nothing has a name, also because a file is above it.
func isMissing(err error) bool {
	return errs.KindOf(err) == errs.NotFound || errs.KindOf(err) == errs.NotDir
}

// asLookup is for the errors of operations that want something to be at their path. Hadoop knows one
// exception for all reasons why it is not.
func asLookup(err error) error {
	if isMissing(err) || errs.KindOf(err) == errs.IsDir {
		return thrown{err, fileNotFound()}
	}
	return err
}

func beingCreated(p string) error {
	return thrown{
		errs.E(errs.Busy, "change", p, errors.New("it is being created")).WithHint("wait for its close"),
		exception{"org.apache.hadoop.hdfs.protocol.AlreadyBeingCreatedException", http.StatusForbidden},
	}
}

// message begins as that of HDFS does. Clients in other languages than Java go by these words.
func (c *call) message(err error) string {
	subject := c.path
	if e, ok := errors.AsType[*errs.Error](err); ok && path.IsAbs(e.Path) {
		subject = e.Path
	}
	var format string
	switch kind, missing := errs.KindOf(err), exceptionOf(err) == fileNotFound(); {
	case exceptionOf(err) == ioException():
	case missing && kind == errs.IsDir:
		format = "Path is not a file: %s"
	case missing:
		format = "File does not exist: %s"
	case kind == errs.Exists && c.op == "RENAME":
		format, subject = "rename destination %s already exists", c.query.Get("destination")
	case kind == errs.Exists, kind == errs.IsDir && c.op == "CREATE":
		format = "%s already exists"
	case kind == errs.NotDir:
		format = "Parent path is not a directory: %s"
	case kind == errs.NotEmpty && c.op == "DELETE":
		format = "`%s is non empty': Directory is not empty"
	case kind == errs.Permission, kind == errs.ReadOnly:
		return "Permission denied: " + err.Error()
	}
	if format == "" {
		return err.Error()
	}
	return fmt.Sprintf(format+" (%v)", subject, err)
}

// refuse answers with the RemoteException of an error, and reports whether the answer may be ended.
//
// fsspec takes whatever the second request for a range returns as the file's bytes, with any status.
// So that answer is left unfinished, which its HTTP library does not let pass.
func (c *call) refuse(err error) (whole bool) {
	e := exceptionOf(err)
	name := e.class[strings.LastIndexAny(e.class, ".$")+1:]
	document := object{"RemoteException": object{"exception": name, "javaClassName": e.class, "message": c.message(err)}}
	if c.word("op") != "OPEN" || !c.redirected() || !c.query.Has("length") {
		return c.send(e.status, document) == nil
	}
	c.begin(e.status, typeJSON, -1)
	_ = errors.Join(json.NewEncoder(c.w).Encode(document), http.NewResponseController(c.w).Flush()) // the client is gone
	return false
}
