package s3call

import (
	"encoding/xml"
	"net/http"
	"net/url"
	"strings"

	"millrace/internal/errs"
)

// Tags returns the tags in a reply to GetTagging, as the header x-amz-tagging has them. It is "" if the object has none, or
// the server shows none to these credentials.
func (r Reply) Tags() (string, error) {
	switch {
	case r.Status/100 == 4 && r.Status != http.StatusTooManyRequests, r.Status == http.StatusNotImplemented:
		return "", nil
	case r.Code != "":
		return "", errs.Errorf(errs.Unavailable, "its tags cannot be read: %s: %s", r.Code, r.Message)
	}
	var document struct {
		Tags []struct {
			Key   string `xml:"Key"`
			Value string `xml:"Value"`
		} `xml:"TagSet>Tag"`
	}
	err := xml.Unmarshal(r.Body, &document)
	tags := url.Values{}
	for _, tag := range document.Tags {
		tags.Set(tag.Key, tag.Value)
	}
	return strings.ReplaceAll(tags.Encode(), "+", "%20"), err
}
