package s3

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"net/http"
	"path"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// parallelDeletes is how many objects of one request are deleted at a time.
const parallelDeletes = 16

// deletion names an object that is to be deleted, and the conditions for that.
type deletion struct {
	Key      string `xml:"Key"`
	Version  string `xml:"VersionId"`
	ETag     string `xml:"ETag"`
	Size     string `xml:"Size"`
	Modified string `xml:"LastModifiedTime"`

	err error
}

// deletions is the document of DeleteObjects.
type deletions struct {
	Quiet   bool        `xml:"Quiet"`
	Objects []*deletion `xml:"Object"`
}

// element is an elementFunc.
func (all *deletions) element(d *xml.Decoder, start *xml.StartElement) error {
	switch start.Name.Local {
	case "Quiet":
		return d.DecodeElement(&all.Quiet, start)
	case "Object":
		if len(all.Objects) == maxKeys {
			return errTooMuch
		}
		one := new(deletion)
		all.Objects = append(all.Objects, one)
		return d.DecodeElement(one, start)
	default:
		return d.Skip()
	}
}

// deleteObject answers DeleteObject.
func (s *Server) deleteObject(ctx context.Context, c *call) error {
	if err := s.remove(ctx, c, &deletion{Key: c.key, Version: c.query.Get("versionId"), ETag: c.r.Header.Get("If-Match")}); err != nil {
		return err
	}
	c.begin(http.StatusNoContent)
	return nil
}

// remove deletes an object. It is no error if there is none, or if a marker's directory stays
// because it is not empty.
func (s *Server) remove(ctx context.Context, c *call, d *deletion) error {
	at, err := s.placeOf(ctx, c, d.Key)
	switch {
	case err != nil:
		return err
	case d.Version != "" && d.Version != nullVersion:
		return noVersions()
	case d.Size != "" || d.Modified != "":
		return notImplemented("The only condition of a deletion that Millrace checks is the ETag.")
	}
	if err := s.removeMarker(ctx, at, d.ETag); !errors.Is(err, errNotForwarded) {
		return err
	}
	if at.root {
		return nil
	}
	if err := s.checkNoLink(ctx, c, at); err != nil {
		return err
	}
	o := client.RemoveOptions{Dir: at.dir, Prune: true}
	if d.ETag != "" {
		if o.IfVersion, err = s.matchingTag(ctx, at, d.Key, d.ETag); err != nil {
			return err
		}
	}
	if err = s.changer.Remove(ctx, at.path, o); d.ETag == "" && isMissing(err) || errors.Is(err, errs.NotEmpty) {
		return nil
	}
	return conditionError(err, client.WriteOptions{IfVersion: o.IfVersion})
}

// checkNoLink refuses a key that leads through a symbolic link. Listings show such keys, so a recursive delete would
// otherwise empty the directory that the link leads to.
func (s *Server) checkNoLink(ctx context.Context, c *call, at place) error {
	if !at.kind.Links && !at.writeBack {
		return nil
	}
	for dir := path.Dir(at.path); nspath.StrictlyWithin(dir, at.top); dir = path.Dir(dir) {
		if _, ok := c.plainDirs.Load(dir); ok {
			continue
		}
		switch e, err := s.client.Stat(ctx, dir, client.StatOptions{}); {
		case isMissing(err):
		case err != nil:
			return err
		case e.IsLink() && e.Dir:
			return conflict("ObjectParentIsLink", "The key leads through "+dir+", which is a symbolic link. "+
				"Delete the file by its own key, or the link with `millrace rm`.")
		}
		c.plainDirs.Store(dir, true)
	}
	return nil
}

// deleteObjects answers DeleteObjects.
func (s *Server) deleteObjects(ctx context.Context, c *call) error {
	if _, err := s.buckets.bucket(ctx, &c.who, c.bucket); err != nil {
		return err
	}
	var asked deletions
	if err := s.readDocument(c, asked.element); err != nil {
		return err
	}
	if len(asked.Objects) == 0 {
		return malformedXML()
	}
	return c.answerSlowly(s.heartbeat(), func() ([]byte, error) {
		s.removeAll(ctx, c, asked.Objects)
		var b bytes.Buffer
		for _, d := range asked.Objects {
			if d.err != nil {
				e := apiErrorOf(writeError(d.err))
				group(&b, "Error", detail{"Key", d.Key}, detail{"Code", e.code}, detail{"Message", e.message})
				if e.status == http.StatusForbidden {
					c.who.Refused(string(c.op), "s3://"+c.bucket+"/"+d.Key, d.err)
				}
			} else if !asked.Quiet {
				group(&b, "Deleted", detail{"Key", d.Key})
			}
		}
		return resultWith("DeleteResult", b.Bytes()), nil
	})
}

// removeAll deletes the files, and then the directories from the bottom up.
func (s *Server) removeAll(ctx context.Context, c *call, all []*deletion) {
	var dirs []*deletion
	var files errgroup.Group
	files.SetLimit(parallelDeletes)
	for _, d := range all {
		if strings.HasSuffix(d.Key, "/") {
			dirs = append(dirs, d)
			continue
		}
		files.Go(func() error {
			d.err = s.remove(ctx, c, d)
			return nil
		})
	}
	_ = files.Wait() // each has its own error
	slices.SortFunc(dirs, func(a, b *deletion) int { return strings.Compare(b.Key, a.Key) })
	for _, d := range dirs {
		d.err = s.remove(ctx, c, d)
	}
}
