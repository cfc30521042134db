package wire

import (
	"millrace/api"
	"millrace/internal/s3call"
)

// FromS3Request converts a request for the wire.
func FromS3Request(r s3call.Request) *api.S3Request {
	return &api.S3Request{
		Op: string(r.Op), Path: []byte(r.Path), Source: []byte(r.Source),
		Query: convertValues[[]byte](r.Query), Header: convertValues[[]byte](r.Header), Body: r.Body,
	}
}

// ToS3Request is the reverse of FromS3Request.
func ToS3Request(r *api.S3Request) s3call.Request {
	return s3call.Request{
		Op: s3call.Op(r.GetOp()), Path: string(r.GetPath()), Source: string(r.GetSource()),
		Query: convertValues[string](r.GetQuery()), Header: convertValues[string](r.GetHeader()), Body: r.GetBody(),
	}
}

// FromS3Reply converts a reply for the wire.
func FromS3Reply(r s3call.Reply) *api.S3Reply {
	return &api.S3Reply{
		Status: uint32(r.Status), Header: convertValues[[]byte](r.Header), Body: r.Body, Code: []byte(r.Code), Message: []byte(r.Message),
	}
}

// ToS3Reply is the reverse of FromS3Reply.
func ToS3Reply(r *api.S3Reply) s3call.Reply {
	return s3call.Reply{
		Status: int(r.GetStatus()), Header: convertValues[string](r.GetHeader()), Body: r.GetBody(),
		Code: string(r.GetCode()), Message: string(r.GetMessage()),
	}
}

func convertValues[To, From string | []byte](m map[string]From) map[string]To {
	out := make(map[string]To, len(m))
	for name, value := range m {
		out[name] = To(value)
	}
	return out
}
