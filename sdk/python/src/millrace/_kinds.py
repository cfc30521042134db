"""Made from internal/ufskind: go test ./cmd/millrace -run TestPythonKnowsTheKinds -update."""

OBJECT_STORES = {
    "s3",
}
LOCATING = {
    "endpoint",
    "namenodes",
    "conf_dir",
}
IDENTIFYING = {
    "freshness",
    "ttl",
    "block_size",
    "verify",
    "anonymous",
    "profile",
    "credentials_file",
    "access_key_env",
    "secret_key_env",
    "session_token_env",
    "sse_c_key_file",
    "sse_c_key_env",
    "user",
    "keytab",
    "principal",
}
WRITING = {
    "write",
    "pending_limit",
    "markers",
    "attributes",
    "abort_uploads_after",
    "sse",
    "sse_kms_key",
    "storage_class",
    "acl",
    "tags",
}
PATHS = {
    "credentials_file",
    "sse_c_key_file",
    "conf_dir",
    "keytab",
    "krb5_conf",
}
