"""Made from internal/ufskind: go test ./cmd/millrace -run TestPythonKnowsTheKinds -update."""

OBJECT_STORES = {
    "s3",
    "az",
    "abfs",
    "abfss",
    "gs",
}
LOCATING = {
    "account",
    "conf_dir",
    "endpoint",
    "namenodes",
}
IDENTIFYING = {
    "access_key_env",
    "account_key_env",
    "account_key_file",
    "anonymous",
    "block_size",
    "credentials_file",
    "freshness",
    "keytab",
    "principal",
    "profile",
    "sas_token_env",
    "sas_token_file",
    "secret_key_env",
    "session_token_env",
    "sse_c_key_env",
    "sse_c_key_file",
    "ttl",
    "user",
    "verify",
}
WRITING = {
    "abort_uploads_after",
    "acl",
    "attributes",
    "markers",
    "pending_limit",
    "sse",
    "sse_kms_key",
    "storage_class",
    "tags",
    "write",
}
PATHS = {
    "account_key_file",
    "conf_dir",
    "credentials_file",
    "keytab",
    "krb5_conf",
    "sas_token_file",
    "sse_c_key_file",
}
# What the variables that locate a kind, and those that sign in there, begin with.
VARIABLES = {
    "az": (
        "AZURE_STORAGE_(ACCOUNT|ACCOUNT_NAME|SERVICE_ENDPOINT|CONNECTION_STRING)$",
        "AZURE_|IDENTITY_|MSI_",
    ),
    "abfs": (
        "AZURE_STORAGE_(ACCOUNT|ACCOUNT_NAME|SERVICE_ENDPOINT|CONNECTION_STRING)$",
        "AZURE_|IDENTITY_|MSI_",
    ),
    "abfss": (
        "AZURE_STORAGE_(ACCOUNT|ACCOUNT_NAME|SERVICE_ENDPOINT|CONNECTION_STRING)$",
        "AZURE_|IDENTITY_|MSI_",
    ),
    "gs": (
        "STORAGE_EMULATOR_HOST$",
        "GOOGLE_|GCE_METADATA_",
    ),
}
