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
# How other tools write URIs, and what Millrace binds for them.
SPELLINGS = [
    (
        r"(?:https|abfss?|az|azure)://([^/@]+?)\.(?:blob|dfs)\.([^/@]+)/([^/]+)(.*)",
        r"abfss://\g<3>@\g<1>.dfs.\g<2>\g<4>",
    ),
    (
        r"wasbs?://([^/@]+@[^/@]+?)\.blob\.(.*)",
        r"abfss://\g<1>.dfs.\g<2>",
    ),
    (
        r"(?:wasbs?|azure)://(.*)",
        r"az://\g<1>",
    ),
    (
        r"(?:gcs://|https://storage\.(?:googleapis|cloud\.google)\.com/)(.+)",
        r"gs://\g<1>",
    ),
    (
        r"https://([^/@]+)\.storage\.googleapis\.com(/.*|)",
        r"gs://\g<1>\g<2>",
    ),
    (
        r"https://console\.cloud\.google\.com/storage/browser/(?:_details/)?([^;]+).*",
        r"gs://\g<1>",
    ),
]
SIGNATURE = r'(?i)([?&](?:sig|signature|x-amz-signature|x-goog-signature)=)[^\s"&]*'
