package ufskind

// S3 is a bucket of Amazon S3 or of a compatible server.
func S3() Kind {
	return Kind{
		Scheme: "s3", Heading: "S3 options", Options: s3Options,
		Bucket: true, S3API: true, StrongTags: true, MD5Tags: true, MaxKey: 1024, UTF8: true,
	}
}

func s3Options() []Option {
	return append([]Option{
		{"endpoint", Locates, "URL", "S3 server, as http(s)://HOST[:PORT] (AWS_ENDPOINT_URL, else AWS)"},
		{"region", Tunes, "NAME", "AWS region (from the AWS environment, else us-east-1)"},
		{"path_style", Tunes, "BOOL", "use path-style instead of virtual-hosted addressing (depends on the endpoint)"},
		{"anonymous", Identifies, "BOOL", "do not sign requests"},
		{"profile", Identifies, "NAME", "profile in the AWS configuration files"},
		{"credentials_file", Identifies | HostPath, "FILE", "file with keys, in the format of ~/.aws/credentials"},
		{"access_key_env", Identifies, "NAME", "environment variable that holds the access key"},
		{"secret_key_env", Identifies, "NAME", "environment variable that holds the secret key"},
		{"session_token_env", Identifies, "NAME", "environment variable that holds the session token"},
		{"requester_pays", Tunes, "BOOL", "for Requester Pays buckets"},
		{"sse_c_key_file", Identifies | HostPath, "FILE", "file with the SSE-C key"},
		{"sse_c_key_env", Identifies, "NAME", "environment variable that holds the SSE-C key, in base64"},
		{"abort_uploads_after", Writes, "DURATION", "abort any program's incomplete multipart uploads at this age; 0: never (only Millrace's, after 7 days)"},
		{"sse", Writes, "AES256|aws:kms|aws:kms:dsse", "server-side encryption of written objects (that of the replaced object, else the bucket's)"},
		{"sse_kms_key", Writes, "ID", "KMS key for server-side encryption"},
		{"storage_class", Writes, "NAME", "storage class of written objects (the server's default)"},
		{"acl", Writes, "NAME", "canned ACL of written objects"},
		{"tags", Writes, "KEY=VALUE&...", "tags of written objects, URL-encoded"},
	}, bucketOptions()...)
}
