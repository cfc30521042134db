package ufskind

// GCS is a bucket of Google Cloud Storage.
func GCS() Kind {
	return Kind{
		Scheme: "gs", Heading: "Google Cloud Storage options", Options: gcsOptions,
		Bucket: true, StrongTags: true, MarksLinks: true, MaxKey: 1024, UTF8: true, Reserved: "\r\n",
		LocatedBy: "STORAGE_EMULATOR_HOST$", AuthorizedBy: "GOOGLE_|GCE_METADATA_",
		Spellings: []Spelling{
			{`(?:gcs://|https://storage\.(?:googleapis|cloud\.google)\.com/)(.+)`, "gs://${1}"},
			{`https://([^/@]+)\.storage\.googleapis\.com(/.*|)`, "gs://${1}${2}"},
			{`https://console\.cloud\.google\.com/storage/browser/(?:_details/)?([^;]+).*`, "gs://${1}"},
		},
	}
}

func gcsOptions() []Option {
	return append([]Option{
		{"endpoint", Locates, "URL", "server (STORAGE_EMULATOR_HOST, else https://storage.googleapis.com)"},
		{"anonymous", Identifies, "BOOL", "send no credentials"},
		{"credentials_file", Identifies | HostPath, "FILE", "JSON file with credentials (GOOGLE_APPLICATION_CREDENTIALS)"},
		{"user_project", Tunes, "NAME", "project that pays for a Requester Pays bucket"},
	}, bucketOptions()...)
}
