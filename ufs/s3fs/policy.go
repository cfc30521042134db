package s3fs

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"millrace/ufs/internal/objstore"
)

const sseS3, sseKMS, sseDualKMS = "AES256", "aws:kms", "aws:kms:dsse"

// parsePolicy returns the headers that the options add to every object, as a bucket's
// policy may demand.
func parsePolicy(options map[string]string) (http.Header, error) {
	h := make(http.Header)
	for option, name := range map[string]string{
		optSSE: objstore.SSEHeader, optSSEKMSKey: objstore.KMSKeyHeader, optStorageClass: objstore.ClassHeader,
		optACL: cannedACLHeader, optTags: objstore.TagsHeader,
	} {
		if v := options[option]; !httpguts.ValidHeaderFieldValue(v) {
			return nil, fmt.Errorf("option %s: %q has characters that HTTP does not allow", option, v)
		} else if v != "" {
			h.Set(name, v)
		}
	}
	sse, class, key := options[optSSE], options[optStorageClass], options[optSSEKMSKey]
	if sse == "" && key != "" {
		h.Set(objstore.SSEHeader, sseKMS)
	}
	tags, err := url.ParseQuery(options[optTags])
	switch {
	case !slices.Contains([]string{"", sseS3, sseKMS, sseDualKMS}, sse):
		return nil, fmt.Errorf("option %s: want %s, %s or %s, not %q", optSSE, sseS3, sseKMS, sseDualKMS, sse)
	case sse == sseS3 && key != "":
		return nil, fmt.Errorf("option %s needs %s=%s", optSSEKMSKey, optSSE, sseKMS)
	case h.Get(objstore.SSEHeader) != "" && options[optSSECKeyFile]+options[optSSECKeyEnv] != "":
		return nil, fmt.Errorf("options %s and %s exclude an SSE-C key", optSSE, optSSEKMSKey)
	case class == "GLACIER" || class == "DEEP_ARCHIVE":
		return nil, fmt.Errorf("option %s: objects of the class %s cannot be read; use GLACIER_IR or a life-cycle rule", optStorageClass, class)
	case err != nil || tags.Has("") || len(tags) > 0 && !strings.Contains(options[optTags], "="):
		return nil, fmt.Errorf("option %s: want KEY=VALUE&KEY=VALUE, encoded as in a URL, not %q", optTags, options[optTags])
	case len(tags) > 0:
		h.Set(objstore.TagsHeader, objstore.EncodeQuery(tags))
	}
	return h, nil
}
